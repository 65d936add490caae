package commands_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// topArgs is a command line of tidal top for a cluster.
func topArgs(t *testing.T, c *rig.Cluster, more ...string) []string {
	t.Helper()
	return append(c.AsAdmin(rig.Binary(t), "top"), more...)
}

// screenLag is the goal for the time by which the screen lags the cluster.
const screenLag = time.Second

// nodeObserver records a node's own account while a test watches a screen.
type nodeObserver struct {
	mu    sync.Mutex
	first map[string]time.Time
	stop  chan struct{}
	done  sync.WaitGroup
}

// watch records the time at which a node's status first meets each condition.
func watch(c *rig.Cluster, i int, conditions map[string]func(*api.Status) bool) *nodeObserver {
	w := &nodeObserver{first: map[string]time.Time{}, stop: make(chan struct{})}
	w.done.Go(func() {
		for tick := time.NewTicker(25 * time.Millisecond); ; {
			select {
			case <-w.stop:
				return
			case <-tick.C:
			}
			var s api.Status
			if a, err := c.Call(i, http.MethodGet, "/cluster/status", "", nil); err != nil || json.Unmarshal(a.Body, &s) != nil {
				continue
			}
			w.mu.Lock()
			for name, holds := range conditions {
				if w.first[name].IsZero() && holds(&s) {
					w.first[name] = time.Now()
				}
			}
			w.mu.Unlock()
		}
	})
	return w
}

// saw checks that the screen shows a condition that the node reported, and returns the delay.
func (w *nodeObserver) saw(x *terminal, since int, name, what string) time.Duration {
	x.t.Helper()
	x.sees(since, what)
	w.mu.Lock()
	first := w.first[name]
	w.mu.Unlock()
	later := time.Duration(0)
	if seen := x.seenAt(since, what); !first.IsZero() {
		later = seen.Sub(first)
	}
	tier.Goal(x.t, "the lag of "+strconv.Quote(what), later, screenLag)
	return later
}

func (w *nodeObserver) end() {
	close(w.stop)
	w.done.Wait()
}

// leaseless reports whether a node has no lease.
func leaseless(node string) func(*api.Status) bool {
	return func(s *api.Status) bool {
		return slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Node == node && !m.Live })
	}
}

// roomy skips a test that expects a healthy screen if the disk is nearly full.
func roomy(t *testing.T) {
	t.Helper()
	var s unix.Statfs_t
	if err := unix.Statfs(t.TempDir(), &s); err != nil {
		t.Fatal(err)
	}
	if free := 100 * s.Bavail / s.Blocks; free < 10 {
		t.Skipf("needs a tenth of the disk to be free, which has %d %%: the screen warns of that", free)
	}
}

// This test watches a real cluster on a terminal. It hands over a table and drains a node from the screen,
// freezes, kills and rolls nodes, and finally restarts all of them.
func TestTopFollowsAndOperatesRealCluster(t *testing.T) {
	roomy(t)
	c := rig.NewCluster(t, rig.Options{Nodes: 5})
	c.StartAll(t)
	c.CreateTables(t, 15)
	x := openTerminal(t, nil, topArgs(t, c, "--sort=name")...) // by state, tables that still move would come first
	x.sees(0, "all well")
	x.sees(0, "nodes 5/5")

	since := x.written()
	x.keys("2j")           // early keystrokes are not lost
	x.sees(since, "▸ t1 ") // the rows arrive after the header
	x.keys("o")
	x.sees(since, "hand over table t1")
	x.keys("\ty")
	t.Logf("handed over after %v", x.sees(since, "table t1 is owned by"))

	x.keys("1g")
	drainFrom(t, c, x)
	loseTwo(t, c, x)
	rollUnder(t, c, x)

	// loseTwo has killed the last node already, and a second crash would leave the cluster degraded.
	if err := c.Nodes[4].Stop(rig.Patience); err != nil {
		t.Fatal(err)
	}
	for _, n := range c.Nodes[:4] {
		n.Kill()
	}
	since = x.written()
	x.sees(since, "NO ANSWER")
	rig.Pause(tier.Pick(t, 0, time.Minute, time.Minute))
	since = x.written()
	begun := time.Now()
	c.StartAll(t)
	x.sees(since, "all well")
	t.Logf("after all nodes were away it is well again %v after they were started", x.seenAt(since, "all well").Sub(begun))
	x.keys("\x03")
	x.ends(130)
}

// drainFrom drains the first node from the screen, and undrains it.
func drainFrom(t *testing.T, c *rig.Cluster, x *terminal) {
	t.Helper()
	w := watch(c, 1, map[string]func(*api.Status) bool{"drains": func(s *api.Status) bool {
		return slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Node == "n1" && m.Lease != nil && m.Lease.Draining })
	}})
	defer w.end()
	since := confirmDrain(t, x)
	t.Logf("drains on the screen %v after the cluster", w.saw(x, since, "drains", "node n1 drains: claimed by"))
	x.keys("u")
	x.sees(since, "undrain node n1")
	since = x.written()
	x.keys("y")
	x.sees(since, "node n1 takes tables again")
	x.sees(since, "all well")
}

// confirmDrain orders the drain of the first node, and returns the offset of the screen before the order. On a busy machine
// top rightly declines now and then, because its picture is stale or a replica lags. A user would then try again.
func confirmDrain(t *testing.T, x *terminal) (since int) {
	t.Helper()
	const drains, warned, declined = "node n1 drains", "confirm again", "node n1 was not drained"

	for range 5 {
		since = x.written()
		x.keys("d")
		x.sees(since, "type n1 and enter")
		x.keys("n1\r")

		outcome := x.seesOneOf(since, drains, warned, declined)
		if outcome == drains {
			return since
		}
		if outcome == warned {
			x.keys("\x1b")
			x.sees(since, "nothing was done")
		}
		t.Logf("top has declined the drain: %q", outcome)
	}
	t.Fatalf("top has declined the drain five times:\n%s", x.text(since))
	return since
}

// loseTwo freezes one node and kills another, checks their tables, and restores both.
func loseTwo(t *testing.T, c *rig.Cluster, x *terminal) {
	t.Helper()
	stay := []string{"n1", "n2", "n3"}
	since := x.written()
	x.keys("2/!owner=n1 !owner=n2 !owner=n3\r")
	x.sees(since, "filter !owner=n1 !owner=n2 !owner=n3")
	w := watch(c, 0, map[string]func(*api.Status) bool{
		"n4 down": leaseless("n4"), "n5 down": leaseless("n5"),
		"moved": func(s *api.Status) bool {
			return !slices.ContainsFunc(s.Tables, func(t api.Table) bool { return !slices.Contains(stay, t.Owner) })
		},
	})
	defer w.end()
	since = x.written()
	begun := time.Now()
	if err := c.Nodes[3].Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	c.Nodes[4].Kill()
	for _, node := range []string{"n4", "n5"} {
		x.sees(since, "node "+node+" is ") // stale, then down
		tier.Goal(t, "the time until "+node+" is shown as silent", x.seenAt(since, "node "+node+" is ").Sub(begun), screenLag)
	}
	silent := time.Since(begun)
	moved := w.saw(x, since, "moved", "no table matches the filter")
	frozen := w.saw(x, since, "n4 down", "node n4 is down: it has no lease")
	killed := w.saw(x, since, "n5 down", "node n5 is down: it has no lease")
	t.Logf("both are silent after %v; their tables have owners on the screen %v after the cluster, and they are down %v and %v after it", silent, moved, frozen, killed)
	since = x.written()
	begun = time.Now()
	if err := c.Nodes[3].Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	c.Nodes[4].Start(t, c.Options.Faults)
	x.sees(since, "all well")
	t.Logf("both are well again after %v", time.Since(begun))
	x.keys("\x7f")
}

// rollUnder rolls a node while the screen shows the rolls.
func rollUnder(t *testing.T, c *rig.Cluster, x *terminal) {
	t.Helper()
	since := x.written()
	x.keys("4")
	x.sees(since, "nothing has been rolled yet")
	cmd := c.RollCmd(t, "--only", "n2", "--settle", "0s", "--yes")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	x.sees(since, "of 1 node done")
	if err := cmd.Wait(); err != nil {
		t.Errorf("the roll: %v", err)
	}
	ended := time.Now()
	x.sees(since, "P99 DURING")
	t.Logf("the roll is done on the screen %v after it was", time.Since(ended))
	since = x.written()
	x.keys("1")
	x.sees(since, "LEASE") // unchanged text is not redrawn
}

// This test starts, pauses and resumes a roll from the screen, and leaves it.
func TestTopStartsPausesAndResumesRoll(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	roomy(t)
	c := rig.NewCluster(t, rig.Options{})
	c.StartAll(t)
	c.CreateTables(t, 6)
	x := openTerminal(t, nil, topArgs(t, c)...)
	x.sees(0, "all well")
	since := x.written()
	x.keys("4")
	x.sees(since, "nothing has been rolled yet")
	x.keys("R")
	x.sees(since, "roll cluster test")
	x.keys("test\r")
	x.sees(since, "roll 1 has begun")
	x.sees(since, "from here: node ")
	since = x.written()
	x.keys("R")
	x.sees(since, "pause roll 1")
	x.keys("y")
	x.sees(since, "paused")
	x.sees(since, "R resume")
	since = x.written()
	x.keys("R")
	x.sees(since, "resume roll 1")
	x.keys("1\r")
	x.sees(since, "roll 1 goes on")
	x.sees(since, "from here: node ")
	x.keys("q")
	x.sees(since, "This command is running roll 1")
	since = x.written()
	x.keys("y")
	x.sees(since, "roll 1 is paused")
	x.ends(8)
	if out := c.Roll(t, "resume"); out.Code != 0 || c.Health(0) != nil {
		t.Errorf("resumed with the command: %d\n%s", out.Code, out)
	}
}

// TestOnlyTopTouchesTheTerminal: other commands write only their output to a terminal, and no query whose reply
// they would wait for.
func TestOnlyTopTouchesTheTerminal(t *testing.T) {
	x := openTerminal(t, nil, rig.Binary(t), "version")
	x.ends(0)
	x.sees(0, "\n")
	x.mu.Lock()
	defer x.mu.Unlock()
	if shown := x.shown.String(); strings.Contains(shown, "\x1b") {
		t.Errorf("it wrote %q", shown)
	}
}
