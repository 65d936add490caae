package faults_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/node/client"
)

// This test runs writers, two watchers, 20 contenders for one lock, and rows with TTLs through a roll, the removal of
// the table's owner, and a kill of the next owner. The contenders are the Go client, tidal lock and etcdctl lock.
func TestWatchesLocksAndTTLsHoldThroughRollRemovalAndKill(t *testing.T) {
	etcdctl := rig.Foreign(t, "etcdctl")
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Direct: true, Faults: rig.QuickBalancer})
	c.StartAll(t)
	x := &coordination{t: t, c: c, cl: c.AppClient(t), acked: map[uint64]string{}, watched: map[uint64]string{}, deadlines: map[string]time.Time{}}
	c.Admin(t, 0, "access grant admin=writer --table app --etcd")
	c.JoinEmpty(t, c.Nodes[3])
	stop, command := x.start(etcdctl)
	defer stop()
	owner := func() *rig.Node {
		table, err := x.cl.Table(t.Context(), "app")
		i := slices.IndexFunc(c.Nodes, func(n *rig.Node) bool { return n.ID == table.Owner })
		if i < 0 {
			t.Fatalf("the owner is %q: %v", table.Owner, err)
		}
		return c.Nodes[i]
	}
	x.awaitProgress()
	c.Admin(t, 0, "roll --yes --settle 0s", "is done: 0 of")
	x.awaitProgress()
	removed := owner()
	c.Admin(t, 0, "node remove --yes "+removed.ID+" --timeout "+rig.ScalePatience.String())
	removed.ExitsCleanly(t)
	x.awaitProgress()
	owner().Kill()
	x.awaitProgress()
	stop()
	x.verifyWatches(command)
	x.verifyLock()
}

// coordination is the clients of that test, and what they have seen.
type coordination struct {
	t  *testing.T
	c  *rig.Cluster
	cl *client.Client

	writes, expiries, holds atomic.Int64

	mu             sync.Mutex
	acked, watched map[uint64]string    // the changes below log/, by revision
	deadlines      map[string]time.Time // before which the rows below ttl/ must not be deleted
}

// start starts all clients. stop ends all but the watchers.
func (x *coordination) start(etcdctl string) (stop func(), command *rig.Background) {
	t := x.t
	from, err := x.cl.CurrentVersion(t.Context(), "app")
	if err != nil {
		t.Fatal(err)
	}
	var watcher, clients sync.WaitGroup
	t.Cleanup(watcher.Wait)
	watcher.Go(func() { x.watch(from) })
	command = rig.StartBackground(t, x.c.Command(t, x.c.AsAdmin("rows", "watch", "app", "--prefix", "log/", "--after", from.String(), "-o", "ndjson")...))
	running, end := context.WithCancel(t.Context())
	repeat := func(pause time.Duration, f func(i int) error) {
		clients.Go(func() {
			for i := 0; running.Err() == nil; i++ {
				if err := f(i); err != nil {
					t.Error(err)
					return
				}
				<-time.After(pause)
			}
		})
	}
	for writer := range 2 {
		repeat(50*time.Millisecond, func(i int) error { return x.write(writer, i) })
	}
	repeat(200*time.Millisecond, x.putExpiring)
	for n := range 20 {
		switch n % 5 {
		case 0:
			repeat(0, func(int) error { return x.holdByCommand() })
		case 1:
			repeat(0, func(int) error { return x.holdByEtcdctl(etcdctl) })
		default:
			repeat(0, func(int) error { return x.hold(running) })
		}
	}
	return func() { end(); clients.Wait() }, command
}

// awaitProgress waits until rows were written and have expired, and the lock has changed hands.
func (x *coordination) awaitProgress() {
	x.t.Helper()
	writes, expiries, holds := x.writes.Load(), x.expiries.Load(), x.holds.Load()
	rig.Eventually(x.t, 2*rig.Patience, func() error {
		if w, e, h := x.writes.Load()-writes, x.expiries.Load()-expiries, x.holds.Load()-holds; !x.t.Failed() && (w < 20 || e < 3 || h < 10) {
			return fmt.Errorf("%d writes, %d expiries and %d holders", w, e, h)
		}
		return nil
	})
}

func describeChanges(changes []api.RowChange) (text string) {
	for _, c := range changes {
		text += fmt.Sprintf("%s=%s,%v ", c.Key, c.Value, c.Deleted)
	}
	return text
}

// write puts a row, or moves the previous one in a transaction.
func (x *coordination) write(writer, i int) (err error) {
	row := func(i int) api.RowChange {
		return api.RowChange{HistoryRow: api.HistoryRow{Key: fmt.Sprintf("log/%d/%d", writer, i), Value: []byte(strconv.Itoa(i))}}
	}
	var v api.Version
	changes := []api.RowChange{row(i)}
	if i%2 == 0 {
		v, err = x.cl.Put(x.t.Context(), "app", row(i).Key, row(i).Value, client.WriteOptions{})
	} else {
		var result api.TxnResult
		result, err = x.cl.Txn(x.t.Context(), "app", api.Txn{
			If:   []api.Condition{{Key: row(i - 1).Key, Exists: new(true)}},
			Then: []api.Operation{{Key: row(i).Key, Value: row(i).Value}, {Key: row(i - 1).Key, Delete: true}},
		}, client.BatchOptions{})
		if err == nil && !result.Succeeded {
			err = fmt.Errorf("the transaction for %s ran twice", row(i).Key)
		}
		v, changes = result.Version, append(changes, api.RowChange{HistoryRow: api.HistoryRow{Key: row(i - 1).Key}, Deleted: true})
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.acked[v.Index] += describeChanges(changes)
	x.writes.Add(1)
	return err
}

func (x *coordination) putExpiring(i int) error {
	key, ttl := fmt.Sprint("ttl/", i), time.Duration(2+i%4)*time.Second
	x.mu.Lock()
	x.deadlines[key] = time.Now().Add(ttl)
	x.mu.Unlock()
	_, err := x.cl.Put(x.t.Context(), "app", key, nil, client.WriteOptions{TTL: ttl})
	return err
}

// watch records the changes of the table until the test ends.
func (x *coordination) watch(last api.Version) {
	for r, err := range x.cl.Watch(x.t.Context(), "app", client.WatchOptions{After: last}) {
		if err != nil && x.t.Context().Err() == nil {
			x.t.Errorf("the watch: %v", err)
		}
		if len(r.Changes) == 0 {
			continue
		}
		if r.Version.Index != last.Index+1 {
			x.t.Errorf("version %s follows %s", r.Version, last)
		}
		last = r.Version
		x.mu.Lock()
		if strings.HasPrefix(r.Changes[0].Key, "log/") {
			x.watched[r.Version.Index] += describeChanges(r.Changes)
		}
		for _, c := range r.Changes {
			if deadline, known := x.deadlines[c.Key]; known && c.Deleted {
				if early := time.Until(deadline); early > 0 {
					x.t.Errorf("%s has expired %v early", c.Key, early)
				}
				delete(x.deadlines, c.Key)
				x.expiries.Add(1)
			}
		}
		x.mu.Unlock()
	}
}

func (x *coordination) verifyWatches(command *rig.Background) {
	rig.Eventually(x.t, rig.Patience, func() error {
		printed := map[uint64]string{}
		for line := range strings.Lines(command.Output()) {
			var r api.Revision
			if json.Unmarshal([]byte(line), &r) == nil {
				printed[r.Version.Index] += describeChanges(r.Changes)
			}
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		if !maps.Equal(x.acked, x.watched) || !maps.Equal(x.acked, printed) || len(x.deadlines) > 0 {
			return fmt.Errorf("%d writes were acknowledged; the watches differ, with %d and %d; %d rows have not expired",
				len(x.acked), len(x.watched), len(printed), len(x.deadlines))
		}
		return nil
	})
	x.t.Logf("both watches have the %d acknowledged writes; %d rows expired, none early", x.writes.Load(), x.expiries.Load())
}

// A holder appends a line to a file when it begins, and another when it ends.
const holdFor = 200 * time.Millisecond

func (x *coordination) holders() string { return filepath.Join(x.c.Dir, "holders") }

// holdLine returns the line of shell that a command runs under the lock.
func (x *coordination) holdLine(who string) string {
	return fmt.Sprintf(`echo "in %[1]s" >>'%[2]s'; sleep %[3]v; echo "out %[1]s" >>'%[2]s'`, who, x.holders(), holdFor.Seconds())
}

func (x *coordination) hold(ctx context.Context) error {
	l, err := x.cl.Lock(ctx, "app", "lock", client.LockOptions{})
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return fmt.Errorf("lock: %w", err)
	}
	f, err := os.OpenFile(x.holders(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	fmt.Fprintln(f, "in go", l.Token())
	<-time.After(holdFor)
	fmt.Fprintln(f, "out go", l.Token())
	x.holds.Add(1)
	return l.Unlock(x.t.Context())
}

func (x *coordination) holdByCommand() error {
	if out, err := x.c.LockCommand(x.t, "lock", x.holdLine("tidal $TIDAL_LOCK_TOKEN")).CombinedOutput(); err != nil {
		return fmt.Errorf("tidal lock: %w\n%s", err, out)
	}
	x.holds.Add(1)
	return nil
}

// holdByEtcdctl accepts a failure, because etcd's client does not repeat a write whose node has crashed.
func (x *coordination) holdByEtcdctl(etcdctl string) error {
	admin := filepath.Join(x.c.Certs(), "clients", "admin")
	cmd := exec.Command(etcdctl, "--endpoints", strings.Join(x.c.URLs(), ","),
		"--cacert", filepath.Join(x.c.Certs(), "bundle.crt"), "--cert", filepath.Join(admin, "tls.crt"), "--key", filepath.Join(admin, "tls.key"),
		"lock", "lock", "--", "sh", "-c", x.holdLine("etcdctl 0"))
	cmd.Env, cmd.SysProcAttr = harness.Environment(), harness.DieWithParent()
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		return err
	}
	if err != nil {
		x.t.Logf("etcdctl lock: %v\n%s", err, out)
		<-time.After(time.Second)
		return nil
	}
	x.holds.Add(1)
	return nil
}

func (x *coordination) verifyLock() {
	text, err := os.ReadFile(x.holders())
	if err != nil {
		x.t.Fatal(err)
	}
	kinds, highest := map[string]int{}, 0
	for pair := range slices.Chunk(strings.Split(strings.TrimSpace(string(text)), "\n"), 2) {
		var kind string
		var token int
		if _, err = fmt.Sscanf(pair[0], "in %s %d", &kind, &token); err != nil || pair[len(pair)-1] != "out"+pair[0][2:] {
			x.t.Fatalf("two contenders held the lock together: %q", pair)
		}
		if kind != "etcdctl" && token <= highest {
			x.t.Errorf("token %d follows %d", token, highest)
		}
		kinds[kind]++
		highest = max(highest, token)
	}
	if kinds["go"] == 0 || kinds["tidal"] == 0 || kinds["etcdctl"] == 0 {
		x.t.Error("a kind of contender never held the lock")
	}
	x.t.Logf("the lock had one holder at a time: %v", kinds)
}
