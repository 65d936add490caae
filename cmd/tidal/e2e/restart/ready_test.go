package restart_test

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// Parameters for a node that rejoins or joins an idle cluster.
const (
	readyWithin  = 200 * time.Millisecond // two heartbeats: from level to 200
	readyTables  = 6                      // of which the last is never written
	readyRows    = 12                     // written to each of the others while the node is away
	readyNever   = 30 * time.Second       // how long the control must stay unready
	readyGlimpse = 3 * time.Second        // likewise in the short form
	shortLogs    = "log-bytes=4096"       // less than the test writes, so a returning node needs snapshots
	noLogs       = "log-bytes=1"          // likewise, for a log that holds only elections
)

// This test restarts nodes that need snapshots, in a cluster without requests. /health must answer 503
// until the node has caught up, and 200 within two heartbeats afterwards. The smoke tier runs only
// the first scenario. As a control, the node finally returns with its
// leaders' frontiers suppressed, and must stay unready.
func TestNodeIsReadyOnlyOnceCaughtUp(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	whole := !tier.Is(t, tier.Smoke)
	n := tier.Pick(t, 1, 1, 20)
	t.Run("behind the logs", func(t *testing.T) { readyBehind(t, n, whole) })
	if !whole {
		return
	}
	t.Run("nothing ever written", func(t *testing.T) { readyUnwritten(t, n) })
	t.Run("a membership change last", func(t *testing.T) { readyReshaped(t, n) })
	for i := range n {
		t.Run("joiner/"+strconv.Itoa(i+1), readyJoiner)
	}
}

// readyBehind kills each node in turn, writes rows, and waits for truncation and quiescence.
func readyBehind(t *testing.T, n int, whole bool) {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Faults: shortLogs})
	c.StartAll(t)
	tables := c.CreateTables(t, readyTables)
	for run := range n {
		i := run % len(c.Nodes)
		c.Nodes[i].Kill()
		rows := fill(t, c, (i+1)%len(c.Nodes), tables[:readyTables-1], run)
		before := idle(t, c, i, readyTables, 4096, 0)
		b := comeBack(t, c, i)
		b.demand(t, before, readyTables-1)
		demandRows(t, c, i, rows)
	}
	c.Nodes[0].Kill()
	patience := readyGlimpse
	if whole {
		patience = readyNever
		idle(t, c, 0, readyTables, 4096, 0)
	}
	c.Nodes[0].Start(t, shortLogs+",no-frontier")
	err := rig.Poll(patience, func() error { return c.Health(0) })
	if err == nil {
		t.Error("a node that hears no frontier became ready: the test cannot fail")
	}
	t.Logf("without frontiers: %v", err)
}

// readyUnwritten kills nodes of a cluster whose tables were never written, so they miss only elections.
func readyUnwritten(t *testing.T, n int) {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Faults: noLogs})
	c.StartAll(t)
	c.CreateTables(t, readyTables)
	for run := range n {
		i := run % len(c.Nodes)
		led := owned(t, c, i)
		c.Nodes[i].Kill()
		before := idle(t, c, i, readyTables, 1, 0)
		b := comeBack(t, c, i)
		b.demand(t, before, max(led, 1))
	}
}

// readyReshaped moves a replica while another replica's node is down, so the table's last event is a
// configuration change.
func readyReshaped(t *testing.T, n int) {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Faults: noLogs})
	c.StartAll(t)
	c.CreateTablesOf(t, readyTables, 3)
	for run := range n {
		name := fmt.Sprintf("t%d", run%readyTables)
		other := c.Table(t, 0, name)
		held := map[string]bool{}
		for _, r := range other.Replicas {
			held[r.Node] = true
		}
		away, from, to, ask := -1, "", "", 0
		for k := range c.Nodes {
			node := c.Nodes[(run+k)%len(c.Nodes)].ID
			switch {
			case !held[node]:
				to = node
			case away < 0:
				away = (run + k) % len(c.Nodes)
			default:
				from, ask = node, (run+k)%len(c.Nodes)
			}
		}
		c.Nodes[away].Kill()
		move(t, c, ask, name, from, to)
		rig.Eventually(t, rig.Patience, func() error { return moved(c.Table(t, ask, name), from, to) })
		before := idle(t, c, away, readyTables, 1, 0)
		b := comeBack(t, c, away)
		b.demand(t, before, 1)
	}
}

// readyJoiner has a fourth node join, and come back to a replica that it was given
// while it was away.
func readyJoiner(t *testing.T) {
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Faults: noLogs})
	c.StartAll(t)
	tables := c.CreateTables(t, readyTables)
	fill(t, c, 0, tables[:readyTables-1], 0)
	before := idle(t, c, 3, readyTables, 1, 0)
	b := comeBack(t, c, 3)
	b.demand(t, before, 1)
	if len(b.local.Tables) > 0 {
		t.Errorf("the joiner holds %+v", b.local.Tables)
	}
	c.Nodes[3].Kill()
	from := c.Nodes[0].ID
	move(t, c, 1, tables[0], from, c.Nodes[3].ID)
	rows := fill(t, c, 1, tables[:1], 1)
	before = idle(t, c, 3, readyTables, 1, 1)
	b = comeBack(t, c, 3)
	if len(b.local.Tables) != 1 || len(before) != 1 {
		t.Errorf("the joiner holds %+v, not the one table that it was given", b.local.Tables)
	}
	b.demand(t, before, 1)
	demandRows(t, c, 3, rows)
	rig.Eventually(t, rig.Patience, func() error { return moved(c.Table(t, 1, tables[0]), from, c.Nodes[3].ID) })
}

func move(t *testing.T, c *rig.Cluster, ask int, table, from, to string) {
	t.Helper()
	a := c.Must(t, ask, http.MethodPost, "/v1/tables/"+table+"/replicas", fmt.Sprintf(`{"from":%q,"to":%q}`, from, to), nil)
	if a.Status/100 != 2 {
		t.Fatalf("move a replica of %s from %s to %s: %s", table, from, to, a)
	}
}

// moved returns an error until a move has finished.
func moved(t api.Table, from, to string) error {
	there := false
	for _, r := range t.Replicas {
		if r.Node == from || r.Leaving || !r.Voter {
			return fmt.Errorf("on its way from %s to %s: %+v", from, to, t.Replicas)
		}
		there = there || r.Node == to
	}
	if !there {
		return fmt.Errorf("not on %s: %+v", to, t.Replicas)
	}
	return nil
}

// fill writes rows through one node and returns the first and the last of each table.
func fill(t *testing.T, c *rig.Cluster, i int, tables []string, run int) (ends []rig.Write) {
	t.Helper()
	for _, table := range tables {
		for k := range readyRows {
			w := rig.Write{Table: table, Key: fmt.Sprintf("%03d-%03d", run, k)}
			body := string(rig.RowValue(table, w.Key)) + strings.Repeat(" ", 900)
			a := c.Must(t, i, http.MethodPut, "/v1/tables/"+table+"/rows/"+w.Key, body, nil)
			if a.Status/100 != 2 {
				t.Fatalf("write %s/%s: %s", table, w.Key, a)
			}
			if k == 0 || k == readyRows-1 {
				ends = append(ends, w)
			}
		}
	}
	return ends
}

// idle waits until the absent node's lease has expired and the other nodes have truncated their logs and
// quiesced. awake groups have a learner on the absent node and stay awake. It returns the commit index of
// each of that node's tables.
func idle(t *testing.T, c *rig.Cluster, away, tables, logBytes, awake int) map[string]uint64 {
	t.Helper()
	committed := map[string]uint64{}
	for i, n := range c.Nodes {
		if i == away {
			continue
		}
		rig.Eventually(t, time.Minute, func() error {
			for _, want := range []struct {
				metric string
				most   int
			}{
				{"tidal_leases", len(c.Nodes) - 1},
				{"tidal_raft_groups_awake", 1 + awake},
				{"tidal_raft_log_bytes", (tables + 1) * logBytes},
			} {
				v, err := c.Metric(i, want.metric)
				if err == nil && int(v) > want.most {
					err = fmt.Errorf("%s: %s is %v, not at most %d", n.ID, want.metric, v, want.most)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		for _, x := range c.Local(t, i).Tables {
			committed[x.Name] = max(committed[x.Name], x.Commit)
		}
	}
	for name := range committed {
		holds := func(r api.Replica) bool { return r.Node == c.Nodes[away].ID }
		if !slices.ContainsFunc(c.Table(t, (away+1)%len(c.Nodes), name).Replicas, holds) {
			delete(committed, name)
		}
	}
	return committed
}

// readinessRecord is the record of a node's /health from its start until it was ready, with the time at which
// it logged that it had caught up.
type readinessRecord struct {
	node      string
	started   time.Time
	ready     time.Time // time of the first 200
	level     time.Time // time at which it had its lease and had caught up
	unready   int       // answers of 503
	last      string    // body of the last 503
	snapshots float64   // snapshots installed
	local     api.LocalStatus
}

// comeBack starts a node and polls only its health, until it is ready.
func comeBack(t *testing.T, c *rig.Cluster, i int) *readinessRecord {
	t.Helper()
	n := c.Nodes[i]
	var logged int64
	if s, err := os.Stat(n.LogFile); err == nil {
		logged = s.Size()
	}
	b := &readinessRecord{node: n.ID, started: time.Now()}
	n.Start(t, c.Options.Faults)
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for b.ready.IsZero() {
		a, err := c.Call(i, http.MethodGet, "/health", "", nil)
		switch {
		case err == nil && a.Status == http.StatusOK:
			b.ready = time.Now()
		case err == nil:
			b.unready, b.last = b.unready+1, string(a.Body)
		}
		if time.Since(b.started) > readyNever {
			t.Fatalf("%s is not ready after %v: %s", n.ID, readyNever, b.last)
		}
		<-tick.C
	}
	b.local = c.Local(t, i)
	var err error
	if b.snapshots, err = c.Metric(i, "tidal_snapshots_received_total"); err != nil {
		t.Fatal(err)
	}
	const last = `msg="all replicas have caught up"` // logged shortly after /health changes
	var text []byte
	rig.Eventually(t, rig.Patience, func() error {
		if text, err = os.ReadFile(n.LogFile); err == nil && !strings.Contains(string(text[logged:]), last) {
			err = fmt.Errorf("%s is ready, and its log has no %s", n.ID, last)
		}
		return err
	})
	leased, _ := findLogged(t, string(text[logged:]), `msg="lease granted"`)
	said, rest := findLogged(t, string(text[logged:]), last)
	_, since, _ := strings.Cut(rest, "since_last_applied=")
	ago, err := time.ParseDuration(since)
	if err != nil {
		t.Fatalf("%s: time since it caught up: %v", n.ID, err)
	}
	b.level = said.Add(-ago)
	if b.level.Before(leased) {
		b.level = leased
	}
	return b
}

// findLogged finds a message in a log, and returns when it was logged and its line.
func findLogged(t *testing.T, log, message string) (time.Time, string) {
	t.Helper()
	for line := range strings.Lines(log) {
		if !strings.Contains(line, message) {
			continue
		}
		stamp, _, _ := strings.Cut(strings.TrimPrefix(line, "time="), " ")
		at, err := time.Parse(time.RFC3339, stamp)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		return at, strings.TrimSpace(line)
	}
	t.Fatalf("the log has no %q", message)
	return time.Time{}, ""
}

// demand fails the test unless the node reported ready only after it caught up, did so in time, and
// installed at least so many snapshots.
func (b *readinessRecord) demand(t *testing.T, committed map[string]uint64, snapshots int) {
	t.Helper()
	took := b.ready.Sub(b.level).Round(time.Millisecond)
	t.Logf("%s: level %v after its start, ready %v later; %d answers of 503 before, %v snapshots",
		b.node, b.level.Sub(b.started).Round(time.Millisecond), took, b.unready, b.snapshots)
	tier.Goal(t, "from caught up to ready", took, readyWithin)
	if b.unready == 0 {
		t.Errorf("%s: ready before it was asked: nothing was seen", b.node)
	}
	if int(b.snapshots) < snapshots {
		t.Errorf("%s: %v snapshots, want at least %d: it lacked too little", b.node, b.snapshots, snapshots)
	}
	applied := map[string]uint64{}
	for _, x := range b.local.Tables {
		applied[x.Name] = x.Applied
	}
	for name, index := range committed {
		if applied[name] < index {
			t.Errorf("%s: ready with %s applied to %d of %d", b.node, name, applied[name], index)
		}
	}
}

// demandRows fails the test unless a node's own replicas have the rows.
func demandRows(t *testing.T, c *rig.Cluster, i int, rows []rig.Write) {
	t.Helper()
	for _, w := range rows {
		a := c.Must(t, i, http.MethodGet, "/v1/tables/"+w.Table+"/rows/"+w.Key+"?consistency=local", "", nil)
		if a.Status != http.StatusOK || !strings.HasPrefix(string(a.Body), string(rig.RowValue(w.Table, w.Key))) {
			t.Errorf("%s: %s/%s here: %s", c.Nodes[i].ID, w.Table, w.Key, a)
		}
	}
}
