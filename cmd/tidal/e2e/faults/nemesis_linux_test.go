package faults_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// Parameters and limits of a nemesis run.
const (
	nemesisNodes  = 6                      // founders and spares
	nemesisFaults = 10                     // minimum number of faults in a run
	nemesisFull   = time.Minute            // length of a full run
	nemesisActs   = 20_000                 // minimum number of answered requests in a full run
	nemesisSample = 20                     // minimum number of sampled queries that followers answer in a full run
	nemesisStall  = 15 * time.Minute       // overtime in which even a busy machine reaches those minimums
	judgeFor      = 30 * time.Second       // time limit for checking one row's history
	excuseFor     = 2 * time.Second        // a node may still exit for this long after a disk fault
	lullMin       = 200 * time.Millisecond // between two faults of one kind
	lullMax       = 1500 * time.Millisecond
)

// This test injects concurrent random faults into processes, networks, disks and ownership, while
// clients read and write shared rows, and an operator adds, removes and replaces nodes and frees full disks.
// About half of the reads are queries of history tables, which followers answer too.
// Each row's history must be linearizable, and fencing tokens must rise, also through a recovery and restores at the end.
// Applications use the proxy and the Go client meanwhile.
// Namespace and file system faults need root.
func TestHistoriesStayLinearizableUnderRandomFaults(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Run("has all faults", func(t *testing.T) { rig.NeedRoot(t) })
	for i := range tier.Pick(t, 1, 1, 10) {
		t.Run(strconv.Itoa(i+1), func(t *testing.T) {
			// In the first run and every second one after it, the longer entries are sideloaded.
			k := newNemesis(t, "settle-after=1s"+[...]string{",sideload-bytes=56", ""}[i%2])
			tokens := k.newFence()
			apps := k.startApplications(t, k.newEntrances(t), 0)
			k.run(t, k.kinds(), tokens.beside(k.operate), nemesisFull, nemesisStall)
			apps.finish(t)
			tokens.throughDisasters()
			k.demand(t)
		})
	}
}

// This test makes owners serve reads without confirming their leadership, and partitions them.
func TestControlDetectsStaleReads(t *testing.T) {
	controlNemesis(t, "stale-reads", func(k *nemesis) [][]fault {
		return [][]fault{{k.freeze()}, k.partitions()[:1]}
	})
}

// This test makes nodes acknowledge unsynced writes, and cuts the power of all.
func TestControlDetectsAckBeforeSync(t *testing.T) {
	rig.NeedRoot(t)
	controlNemesis(t, "ack-before-sync", func(k *nemesis) [][]fault {
		return [][]fault{{k.powerCut(everyNode)}}
	})
}

// controlNemesis injects a defect that the history of every run must expose.
func controlNemesis(t *testing.T, faults string, kinds func(*nemesis) [][]fault) {
	t.Helper()
	tier.SkipBelow(t, tier.Soak)
	for i := range 5 {
		t.Run(strconv.Itoa(i+1), func(t *testing.T) {
			k := newNemesis(t, faults)
			k.run(t, kinds(k), func(time.Time) {}, nemesisFull/2, 90*time.Second) // the defect may stop the cluster
			wrong := k.judge(t, k.rowClients.rows())
			t.Logf("%s%s", k.report(), strings.Join(wrong, "\n"))
			if len(wrong) == 0 {
				t.Errorf("with %s nothing was noticed: the nemesis cannot find it", faults)
			}
		})
	}
}

// nemesis is a cluster with its clients and the state of its faults.
type nemesis struct {
	*rig.Cluster
	t          *testing.T
	tables     []api.Table
	rowClients *sharedRowClients
	long       time.Duration // minimum duration of the faults
	lasted     time.Duration // duration of the clients' requests

	circumstances circumstances

	foreign   []*rig.Cluster // one for the address of each founder, or none
	clusterID api.ClusterID
	joined    [nemesisNodes]bool // nodes whose configuration has cluster.join; only procedures use it
	fills     int                // times that all disks were filled; likewise

	schedule sync.Mutex              // guards the nodes' processes and the fields below
	busy     [nemesisNodes]bool      // nodes reserved by an active fault
	absent   [nemesisNodes]bool      // nodes that are no members, or that a procedure keeps down
	leaving  [nemesisNodes]bool      // nodes that are being removed, and exit when that is done
	excused  [nemesisNodes]time.Time // end of each node's last disk fault; it may exit with 3 shortly after
	count    map[string]int          // faults injected and procedures completed, by name

	asides sync.WaitGroup // background requests
	mu     struct {
		sync.Mutex
		problems []string
	}
}

// problem notes an error.
func (k *nemesis) problem(err error) {
	if err != nil {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.mu.problems = append(k.mu.problems, err.Error())
	}
}

// newNemesis starts five founders, and leaves one node spare.
func newNemesis(t *testing.T, faults string) *nemesis {
	t.Helper()
	k := prepareNemesis(t, faults, 1)
	k.found(t)
	return k
}

// prepareNemesis makes the network, the disks and the certificates, and starts nothing.
func prepareNemesis(t *testing.T, faults string, spares int) *nemesis {
	t.Helper()
	return prepareNemesisWith(t, rig.Options{Nodes: nemesisNodes, Joiners: spares, Faults: faults})
}

func prepareNemesisWith(t *testing.T, o rig.Options) *nemesis {
	t.Helper()
	o.Apart = os.Geteuid() == 0
	o.Balanced = true
	k := &nemesis{t: t, Cluster: rig.NewCluster(t, o), count: map[string]int{}}
	if o.Apart {
		rig.Need(t, "mkfs.ext4", "fsfreeze", "mount", "umount", "strace")
		for _, n := range k.Nodes {
			mountDisk(t, k.Cluster, n)
		}
	}
	for i := range k.Nodes {
		k.absent[i] = i >= len(k.Founders())
	}
	k.Exits(t, 0, []string{"certs", "issue", "client", appClient + "=writer", "--dir", k.Certs()})
	return k
}

// found starts the founders, and creates the tables.
func (k *nemesis) found(t *testing.T) {
	t.Helper()
	k.StartAll(t)
	s, err := k.status(0)
	if err != nil {
		t.Fatal(err)
	}
	k.clusterID = s.ClusterID
	k.tables = createNemesisTables(t, k.Cluster, 3)
	k.Admin(t, 0, "access grant "+appClient+"=writer --table *")
}

// createNemesisTables creates two plain tables, and two with history.
func createNemesisTables(t *testing.T, c *rig.Cluster, replicas int) (tables []api.Table) {
	t.Helper()
	for _, name := range c.CreateTablesOf(t, 2, replicas) {
		tables = append(tables, c.Table(t, 0, name))
	}
	settings := fmt.Sprintf(`{"replicas":%d,"history":"1h"}`, replicas)
	for _, name := range []string{"h0", appTable} {
		a := c.Must(t, 0, http.MethodPut, "/v1/tables/"+name, settings, nil)
		if a.Status/100 != 2 {
			t.Fatalf("create %s: %s", name, a)
		}
		tables = append(tables, c.Table(t, 0, name))
	}
	return tables
}

// lane is a sequence of faults of one kind, which run one at a time.
type lane struct {
	faults []fault
	next   int // index into faults
	at     time.Time
	who    []int
	end    func()
}

// run injects faults for the given time, and as long again while operate has not returned. It goes on for up to maxOvertime
// while too few requests were answered. It then waits for operate and for the cluster to recover, and reads every row.
func (k *nemesis) run(t *testing.T, kinds [][]fault, operate func(until time.Time), long, maxOvertime time.Duration) {
	t.Helper()
	k.long = long
	k.rowClients = gather(t, k.Targets(), k.tables)
	var lanes []*lane
	for _, faults := range kinds {
		lanes = append(lanes, &lane{faults: faults, at: time.Now().Add(time.Second)})
	}
	until := time.Now().Add(long)
	var operated atomic.Bool
	k.asides.Go(func() {
		defer operated.Store(true)
		operate(until)
	})
	active := func(l *lane) bool { return l.end != nil }
	faulty := func() bool {
		overtime := time.Since(until)
		if overtime < 0 || (!operated.Load() && overtime < long) {
			return true
		}
		enough := k.hasEnoughAnswers() && k.hasEnoughFollowerAnswers()
		return overtime < maxOvertime && !enough
	}
	for ; faulty() || !operated.Load() || slices.ContainsFunc(lanes, active); rig.Pause(20 * time.Millisecond) {
		k.locked(func() {
			for _, l := range lanes {
				if time.Now().After(l.at) && (active(l) || faulty()) {
					k.turn(l)
				}
			}
			k.look()
		})
	}
	k.asides.Wait()
	k.problem(rig.Poll(time.Minute, func() error {
		k.look()
		for _, i := range k.present() {
			if err := k.Health(i); err != nil {
				return err
			}
		}
		return nil
	}))
	k.rowClients.stop()
	k.lasted = time.Since(k.rowClients.began)
	for _, why := range k.rowClients.final(k.present()) {
		k.problem(errors.New(why))
	}
	k.compare()
	k.problem(k.oneCluster())
}

// present returns the nodes that are not absent, in random order.
func (k *nemesis) present() []int {
	return slices.DeleteFunc(rand.Perm(len(k.Nodes)), func(i int) bool { return k.absent[i] })
}

// turn ends the fault of a lane, or begins its next one.
func (k *nemesis) turn(l *lane) {
	if l.end != nil {
		l.end()
		for _, i := range l.who {
			k.busy[i] = false
		}
		l.end, l.at = nil, time.Now().Add(lullMin+rand.N(lullMax-lullMin))
		return
	}
	if l.next == 0 {
		rand.Shuffle(len(l.faults), func(i, j int) { l.faults[i], l.faults[j] = l.faults[j], l.faults[i] })
	}
	f := l.faults[l.next]
	idle := k.present()
	if f.nodes == everyNode {
		f.nodes = len(idle)
	}
	idle = slices.DeleteFunc(idle, func(i int) bool { return k.busy[i] })
	if len(idle) < f.nodes {
		l.at = time.Now().Add(lullMin)
		return
	}
	l.next = (l.next + 1) % len(l.faults)
	l.who = idle[:f.nodes]
	for _, i := range l.who {
		k.busy[i] = true
	}
	k.count[f.name]++
	l.end = f.begin(l.who)
	l.at = time.Now().Add(f.long/4 + rand.N(f.long*3/4))
}

// look restarts nodes that exited by themselves, and checks that a disk fault explains each exit.
// It goes by the time of the exit, because another fault may keep the node reserved for seconds after it.
func (k *nemesis) look() {
	for i, n := range k.Nodes {
		if k.busy[i] || k.absent[i] || n.Running() {
			continue
		}
		code := n.Process.State().ExitCode()
		if k.leaving[i] && (code == 0 || strings.Contains(n.Tail(5), "was removed from cluster")) {
			k.absent[i] = true
			continue
		}
		slow := strings.Contains(n.Tail(5), "closing took too long for a restart in place")
		if disk := code == 3 && n.Process.ExitedAt().Sub(k.excused[i]) < excuseFor; !disk && !slow {
			k.problem(fmt.Errorf("%s ended by itself: %s\n%s", n.ID, n.Process.State(), n.Tail(30)))
		}
		n.Start(k.t, k.Options.Faults)
	}
}

// compare demands that the replicas of every table are the same, byte for byte.
func (k *nemesis) compare() {
	for _, table := range k.tables {
		k.problem(rig.Poll(30*time.Second, func() error {
			a, err := k.Call(k.present()[0], http.MethodPost, "/v1/tables/"+table.Name+"/check", "", nil)
			if err != nil {
				return err
			}
			if same := strings.Count(string(a.Body), `"state":"same"`); a.Status != http.StatusOK || same < 3 || same != strings.Count(string(a.Body), `"state":`) {
				return fmt.Errorf("the replicas of %s: %s", table.Name, a)
			}
			return nil
		}))
	}
}

// judge checks the histories, and saves the illegal ones as files.
func (k *nemesis) judge(t *testing.T, rows map[string][]act) (wrong []string) {
	t.Helper()
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		verdict := judgeRow(rows[key], judgeFor)
		if verdict == porcupine.Ok {
			continue
		}
		file := filepath.Join(k.Dir, strings.ReplaceAll(key, "/", "-"))
		wrong = append(wrong, fmt.Sprintf("%s: %s: %d requests, in %s.html and .txt", key, verdict, len(rows[key]), file))
		var text strings.Builder
		slices.SortFunc(rows[key], func(a, b act) int { return int(a.began - b.began) })
		for _, a := range rows[key] {
			fmt.Fprintf(&text, "%12v %12v client %d: %v: %v %s\n", a.began, a.ended, a.client, a.asked, a.told, a.why)
		}
		if err := errors.Join(os.WriteFile(file+".txt", []byte(text.String()), 0o600), drawRow(rows[key], file+".html")); err != nil {
			t.Error(err)
		}
	}
	return wrong
}

// demand fails the test on any violation, or if the run did too little.
func (k *nemesis) demand(t *testing.T) {
	t.Helper()
	began := time.Now()
	wrong := k.judge(t, k.rowClients.rows())
	t.Logf("%s  judged in %v", k.report(), time.Since(began).Round(time.Millisecond))
	rig.ShowList(t, "not as of a single copy", wrong)
	k.showProblems(t)
	faults := 0
	for _, n := range k.count {
		faults += n
	}
	if answered, _ := k.answered(); !k.hasEnoughAnswers() || faults < nemesisFaults {
		t.Errorf("%d requests answered in %v, and %d faults: too little to prove anything", answered, k.lasted, faults)
	}
	if !k.hasEnoughFollowerAnswers() {
		byFollowers, sampled := k.rowClients.sampledQueries()
		t.Errorf("followers answered %d of %d sampled queries: too little to prove anything", byFollowers, sampled)
	}
}

// hasEnoughFollowerAnswers reports whether followers have answered the minimum of queries for a run of this length.
func (k *nemesis) hasEnoughFollowerAnswers() bool {
	byFollowers, _ := k.rowClients.sampledQueries()
	return time.Duration(byFollowers)*nemesisFull >= nemesisSample*k.long
}

// hasEnoughAnswers reports whether the history has the minimum of answered requests for a run of this length.
func (k *nemesis) hasEnoughAnswers() bool {
	answered, _ := k.answered()
	return time.Duration(answered)*nemesisFull >= nemesisActs*k.long
}

// answered counts the requests in the history that were answered, and the others.
func (k *nemesis) answered() (known, open int) {
	k.rowClients.mu.Lock()
	defer k.rowClients.mu.Unlock()
	for _, a := range k.rowClients.mu.acts {
		if a.told.known {
			known++
		} else {
			open++
		}
	}
	return known, open
}

// report formats the run for the test's log.
func (k *nemesis) report() string {
	var b strings.Builder
	known, open := k.answered()
	failed, took := 0, []time.Duration{0}
	reads, queries := 0, 0
	for _, a := range k.rowClients.mu.acts {
		if a.asked.kind == actGet {
			reads++
		}
		if a.asked.query {
			queries++
		}
		if a.told.failed {
			failed++
		}
		if a.told.known && a.client < firstLateClient {
			took = append(took, a.ended-a.began)
		}
	}
	slices.Sort(took)
	fmt.Fprintf(&b, "%d requests on %d rows answered in %v, of which %d conditions did not hold; %d writes of unknown outcome; p50 %v, p99 %v, longest %v\n",
		known, len(k.rowClients.rows()), k.lasted.Round(time.Second), failed, open, took[len(took)/2].Round(10*time.Microsecond),
		took[len(took)*99/100].Round(time.Millisecond), took[len(took)-1].Round(time.Millisecond))
	byFollowers, sampled := k.rowClients.sampledQueries()
	fmt.Fprintf(&b, "  %d of %d reads were queries; followers answered %d of a sample of %d\n", queries, reads, byFollowers, sampled)
	for _, name := range slices.Sorted(maps.Keys(k.count)) {
		fmt.Fprintf(&b, "  %3d × %s\n", k.count[name], name)
	}
	whys := slices.SortedFunc(maps.Keys(k.rowClients.mu.refused), func(x, y string) int { return k.rowClients.mu.refused[y] - k.rowClients.mu.refused[x] })
	for _, why := range whys[:min(len(whys), 12)] {
		fmt.Fprintf(&b, "  %5d not answered: %s\n", k.rowClients.mu.refused[why], why)
	}
	return b.String()
}

// aside sends a request to a random node in the background.
func (k *nemesis) aside(method, path, body string) {
	k.asides.Go(func() { _, _ = k.Call(rand.IntN(len(k.Nodes)), method, path, body, nil) }) // the node may be down
}

// killed sends SIGKILL to nodes, running or not.
func (k *nemesis) killed(who []int) {
	for _, i := range who {
		_ = k.Nodes[i].Process.Signal(syscall.SIGKILL) // it may be gone
	}
	for _, i := range who {
		<-k.Nodes[i].Process.Exited()
	}
}

// replicas returns the nodes of a table as a node knows them, or none.
func (k *nemesis) replicas(table string) (nodes []string) {
	var told api.Table
	a, err := k.Call(rand.IntN(len(k.Nodes)), http.MethodGet, "/v1/tables/"+table, "", nil)
	if err != nil || json.Unmarshal(a.Body, &told) != nil {
		return nil
	}
	for _, r := range told.Replicas {
		nodes = append(nodes, r.Node)
	}
	return nodes
}
