package commands_test

import (
	"cmp"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

// scenario tries a promise of docs/develop on the recipes of one language.
type scenario struct {
	promise string
	run     func(*recipes)
	long    bool
	secure  int // the number of nodes with TLS; 0: one plaintext node behind a gate
}

func scenarios() []scenario {
	return []scenario{
		{promise: "a watch resumes after a crash", run: (*recipes).config, secure: 1},
		{promise: "a watch outlasts a long outage", run: (*recipes).longOutage, long: true},
		{promise: "no change falls between the read and the watch", run: (*recipes).changeBeforeWatch},
		{promise: "a compacted watch starts again", run: (*recipes).compactedWatch},
		{promise: "a watch that ends as compacted is not resumed", run: (*recipes).compactedLine},
		{promise: "keys that are not text stay apart", run: (*recipes).binaryKeys},

		{promise: "contenders exclude each other and tidal lock", run: (*recipes).leader, secure: 1},
		{promise: "contenders lead in order and a release wakes one", run: (*recipes).order},
		{promise: "other rows block a contender however many they are", run: (*recipes).manyRows},
		{promise: "a contender whose row is deleted never leads", run: (*recipes).deletedWaiter},
		{promise: "a leader stops when its row is deleted", run: (*recipes).deletedLeader},
		{promise: "a leader stops when its lease is revoked", run: (*recipes).revokedLeader},
		{promise: "a leader stops when a compaction hides its deletion", run: (*recipes).hiddenDeletion},
		{promise: "an election survives a compaction", run: (*recipes).compactedElection},
		{promise: "only the current leader makes the guarded write", run: (*recipes).guardedWrite},
		{promise: "a disconnected leader stops before its successor leads", run: func(r *recipes) { r.cutOffLeader(hangUp) }, long: true},
		{promise: "an unanswered leader stops before its successor leads", run: func(r *recipes) { r.cutOffLeader(staySilent) }, long: true},
		{promise: "a paused leader stops without asking a node", run: (*recipes).pausedLeader, long: true},

		{promise: "the rows of a session go when it exits", run: (*recipes).session},
		{promise: "a slow grant is replaced", run: (*recipes).slowGrant, long: true},
		{promise: "a session and a watch outlast a crashed node", run: func(r *recipes) { r.failedNode(syscall.SIGKILL) }, long: true, secure: 3},
		{promise: "a session and a watch outlast a frozen node", run: func(r *recipes) { r.failedNode(syscall.SIGSTOP) }, long: true, secure: 3},

		{promise: "a claim expires and each job gets one result", run: (*recipes).queue},
		{promise: "an idle worker stops when its session is lost", run: (*recipes).revokedWorker, long: true},
		{promise: "a write whose answer is lost is applied once", run: func(r *recipes) { r.repeatedClaim(r.gate.loseAnswer) }},
		{promise: "a write whose answer breaks off is applied once", run: func(r *recipes) { r.repeatedClaim(r.gate.halveAnswer) }},
		{promise: "a write that a balancer answers is applied once", run: func(r *recipes) { r.repeatedClaim(r.gate.replaceAnswer) }},
		{promise: "every attempt of a write has the same position", run: (*recipes).positions},
		{promise: "another cluster at an address serves nothing", run: (*recipes).otherCluster},
		{promise: "a renewed certificate is picked up", run: (*recipes).renewedCertificate, long: true, secure: 1},
		{promise: "a watch ends when its certificate is revoked", run: (*recipes).revokedCertificate, long: true, secure: 1},
	}
}

func TestApplicationRecipesWork(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	programs := map[string][]string{
		"go":     {buildExample(t, "application")},
		"python": {"python3", "-B", "../../../../examples/application/app.py"},
	}
	for language, program := range programs {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			rig.Need(t, program[0])
			for _, s := range scenarios() {
				t.Run(s.promise, func(t *testing.T) {
					t.Parallel()
					if s.long {
						tier.SkipBelow(t, tier.Release)
					}
					s.run(newRecipes(t, s.secure, program))
				})
			}
		})
	}
}

func buildExample(t *testing.T, name string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), name)
	if err := rig.Run("go", "build", "-o", program, "tidal/examples/"+name); err != nil {
		t.Fatal(err)
	}
	return program
}

// recipes runs the program of one language on a cluster of its own.
type recipes struct {
	t         *testing.T
	c         *rig.Cluster
	cl        *client.Client
	gate      *gate // nil with TLS
	program   []string
	endpoints []string
	certs     string
}

func newRecipes(t *testing.T, secure int, program []string) *recipes {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: max(secure, 1), Plain: secure == 0, Direct: secure > 0})
	c.StartAll(t)
	r := &recipes{t: t, c: c, cl: c.AppClient(t), program: program}
	if secure > 0 {
		c.IssueWith(t, "app=writer", "--table", "app")
		r.endpoints = c.URLs()
		r.certs = t.TempDir()
		c.CopyLeaf(t, "clients/app", r.certs)
		return r
	}
	// A client that follows the members must find no way around the gate.
	c.Nodes[0].Proxy.Set(rig.ProxyCut)
	r.gate = newGate(t, c.Nodes[0].Listen)
	r.endpoints = []string{r.gate.URL}
	return r
}

func (r *recipes) start(args ...string) *rig.Background { return r.startAt(r.endpoints, args...) }

func (r *recipes) startAt(endpoints []string, args ...string) *rig.Background {
	flags := []string{"-endpoints", strings.Join(endpoints, ","), "-certs", r.certs}
	return rig.StartBackground(r.t, exec.Command(r.program[0], slices.Concat(r.program[1:], flags, args)...))
}

func (r *recipes) put(key, value string) { r.write(api.Change{Key: key, Value: []byte(value)}) }

func (r *recipes) remove(key string) { r.write(api.Change{Key: key, Delete: true}) }

// rows returns the rows with a prefix, the oldest first.
func (r *recipes) rows(prefix string) []api.HistoryRow {
	got, err := r.cl.Txn(r.t.Context(), "app", api.Txn{Then: []api.Operation{{Prefix: prefix, Get: true}}}, client.BatchOptions{})
	if err != nil {
		r.t.Fatal(err)
	}
	rows := got.Results[0].Rows
	slices.SortFunc(rows, func(a, b api.HistoryRow) int { return cmp.Compare(a.Created.Index, b.Created.Index) })
	return rows
}

// compact discards all changes so far.
func (r *recipes) compact() {
	r.put("other", "1")
	r.put("other", "2")
	if a := r.c.Must(r.t, 0, http.MethodPost, "/v1/tables/app/compact", "", nil); a.Status != http.StatusOK {
		r.t.Fatal(a)
	}
}

// awaitLease waits until the lease that expires next has at most so many seconds left.
func (r *recipes) awaitLease(seconds int) (id api.LeaseID) {
	rig.Eventually(r.t, rig.Patience, func() error {
		list, err := r.cl.Leases(r.t.Context(), "app", 1)
		if len(list.Leases) == 0 || int(list.Leases[0].Remaining) > seconds {
			return fmt.Errorf("no lease ends within %d s: %+v, %w", seconds, list, err)
		}
		id = list.Leases[0].ID
		return nil
	})
	return id
}

func (r *recipes) revoke(id api.LeaseID) {
	if err := r.cl.RevokeLease(r.t.Context(), "app", id); err != nil {
		r.t.Fatal(err)
	}
}

// outwait returns when some time has passed on the clock of the table's leases.
func (r *recipes) outwait(d time.Duration) {
	if _, err := r.cl.Put(r.t.Context(), "app", "timer", []byte("runs"), client.WriteOptions{TTL: d}); err != nil {
		r.t.Fatal(err)
	}
	r.await("timer", "")
}

// elect starts a leader with the first name, and a waiting contender for each further one.
func (r *recipes) elect(names ...string) (contenders []*rig.Background) {
	for i, name := range names {
		contenders = append(contenders, r.start("leader", name))
		awaitWaiters(r.t, r.cl, "leader", i)
		r.await("schedule", "planned by "+names[0])
	}
	return contenders
}

// watcher starts the recipe config, and waits until its watch has delivered config/a.
func (r *recipes) watcher() *rig.Background {
	watcher := r.start("config")
	watcher.Prints(r.t, "{}")
	r.put("config/a", "1")
	watcher.Prints(r.t, `{"config/a":"1"}`)
	return watcher
}

// stillWatches demands that a watcher gets a further change, and has got each change once.
func (r *recipes) stillWatches(watcher *rig.Background) {
	r.put("config/a", "2")
	watcher.Prints(r.t, "{}\n"+`{"config/a":"1"}`+"\n"+`{"config/a":"2"}`)
}

func (r *recipes) stop(b *rig.Background) {
	_ = b.Cmd.Process.Signal(syscall.SIGTERM)
	b.Exits(r.t, 0)
}

func (r *recipes) write(changes ...api.Change) {
	if _, err := r.cl.Batch(r.t.Context(), "app", changes, client.BatchOptions{}); err != nil {
		r.t.Fatal(err)
	}
}

// await waits until a row has a value, or with "" until it is missing.
func (r *recipes) await(key, want string) {
	r.t.Helper()
	rig.Eventually(r.t, rig.Patience, func() error {
		if row, err := r.cl.Get(r.t.Context(), "app", key, client.ReadOptions{}); string(row.Value) != want {
			return fmt.Errorf("%s is %q, want %q: %w", key, row.Value, want, err)
		}
		return nil
	})
}
