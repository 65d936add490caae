package process_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
)

// This test takes a cluster from 3 to 5 nodes and back, SCALE_RUNS times in a row, under writers
// that never retry. The balancer makes all moves. Each round removes two random nodes, which join
// again empty in the next. SCALE_MB of rows lie in SCALE_TABLES tables.
//
// With SCALE_KILLS=1 the metadata leader, senders, receivers and the operator's command are killed
// at random moments. Only writes that were sent to a killed node may fail then.
func TestGrowingAndShrinkingRefusesNothing(t *testing.T) {
	rounds := runs(t, "SCALE_RUNS", 0)
	c := newCluster(t, clusterOptions{nodes: 5, joiners: 2, direct: true, faults: quickBalancer})
	c.startAll(t)
	tables := c.defaultTables(t, runs(t, "SCALE_TABLES", 10))
	c.preload(t, tables, runs(t, "SCALE_MB", 20))
	s := &scaling{c: c, kills: os.Getenv("SCALE_KILLS") == "1", victims: map[string]int{}}
	written := tables[:min(len(tables), 10)] // hundreds of writers would measure TLS handshakes
	s.f = launch(t, c.targets(), fleetOptions{tables: written, perTable: 2, rate: 200 / float64(len(written)), absent: 2})
	s.phase("before", func() { pause(10 * time.Second) })
	outside := c.nodes[3:]
	for i := range rounds {
		s.phase(fmt.Sprintf("round %d: %s and %s join", i+1, outside[0].id, outside[1].id), func() {
			c.joinEmpty(t, outside...)
			s.command(t, nil, "cluster", "balance", "--wait")
			s.even(t, 5, len(tables))
		})
		order := rand.Perm(5)
		outside = []*node{c.nodes[order[0]], c.nodes[order[1]]}
		s.phase(fmt.Sprintf("round %d: %s and %s leave", i+1, outside[0].id, outside[1].id), func() {
			s.remove(t, outside)
			s.even(t, 3, len(tables))
		})
	}
	c.verifyReplicas(t, s.f, written)
	for _, name := range tables {
		c.admin(t, 0, "tables check "+name)
	}
	s.judge(t)
}

// scaling is one run of TestGrowingAndShrinkingRefusesNothing.
type scaling struct {
	c       *cluster
	f       *fleet
	kills   bool
	phases  []period
	outages []period       // named by their nodes
	victims map[string]int // kills by role
}

// period is a span on the writers' clock.
type period struct {
	name         string
	began, ended time.Duration
}

func (s *scaling) phase(name string, run func()) {
	began := time.Since(s.f.began)
	run()
	s.phases = append(s.phases, period{name, began, time.Since(s.f.began)})
}

func (s *scaling) remove(t *testing.T, nodes []*node) {
	t.Helper()
	outages := len(s.outages)
	s.c.admin(t, 0, "node remove --no-wait "+nodes[0].id+" "+nodes[1].id)
	s.command(t, nodes, "node", "remove", nodes[0].id, nodes[1].id)
	for _, n := range nodes {
		if slices.ContainsFunc(s.outages[outages:], func(p period) bool { return p.name == n.id }) {
			n.kill() // it may have been removed while it was down
		} else {
			n.exitsCleanly(t)
		}
	}
}

// command runs a command to its end, with two kills meanwhile if those are on. A command that is
// killed runs again.
func (s *scaling) command(t *testing.T, leaving []*node, args ...string) {
	t.Helper()
	for kills := 2; ; {
		var out bytes.Buffer
		cmd := s.c.command(t, s.c.asAdminAt(s.c.runningNodes(), args...)...)
		cmd.Stdout, cmd.Stderr = &out, &out
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		killed := false
		for ; s.kills && kills > 0 && !killed; kills-- {
			role, victim := s.chooseVictim(t)
			s.victims[role]++
			killed = victim == nil
			if killed {
				_ = cmd.Process.Kill()
			} else {
				s.crash(t, victim, leaving)
			}
		}
		if err := cmd.Wait(); !killed {
			t.Logf("tidal %s\n%s", strings.Join(args, " "), &out)
			if err != nil {
				t.Fatal(err)
			}
			return
		}
	}
}

// chooseVictim waits for a random moment of a move, if any is left, and returns a node by its role
// in it, or nil for the operator's command.
func (s *scaling) chooseVictim(t *testing.T) (role string, victim *node) {
	t.Helper()
	b := s.c.awaitBalance(t, "moves, or none to come", func(b *api.Balance) bool { return b.Moving > 0 || b.Planned == 0 })
	var status api.Status
	eventually(t, scalePatience, func() error { return s.c.getAny("/cluster/status", &status) })
	role, id := "metadata leader, after the moves", status.MetaLeader
	if len(b.Moves) > 0 {
		move := b.Moves[rand.N(len(b.Moves))]
		role = []string{"metadata leader", "sender", "receiver", "command"}[rand.N(4)]
		switch role {
		case "sender":
			id = status.Tables[slices.IndexFunc(status.Tables, func(x api.Table) bool { return x.Name == move.Table })].Owner
		case "receiver":
			id = append(move.To, "")[0]
		case "command":
			id = ""
		}
	}
	pause(rand.N(500 * time.Millisecond))
	for _, n := range s.c.runningNodes() {
		if n.id == id {
			return role, n
		}
	}
	return "command", nil
}

// crash kills a node and starts it again, before or after its lease has run out.
func (s *scaling) crash(t *testing.T, n *node, leaving []*node) {
	t.Helper()
	i, began := slices.Index(s.c.nodes, n), time.Since(s.f.began)
	n.kill()
	eventually(t, scalePatience, func() error { return s.f.outOfRotation(i) })
	s.outages = append(s.outages, period{n.id, began, time.Since(s.f.began)})
	pause(rand.N(5 * time.Second))
	n.start(t, s.c.o.faults)
	if !slices.Contains(leaving, n) {
		eventually(t, scalePatience, func() error { return s.c.health(i) })
	}
}

// even checks that all nodes vote on the metadata and hold about the same number of replicas.
func (s *scaling) even(t *testing.T, nodes, tables int) {
	t.Helper()
	b := s.c.awaitBalance(t, "rest", func(b *api.Balance) bool {
		return len(b.Nodes) == nodes && b.Paused == "" && b.Moving+b.Planned == 0 &&
			!slices.ContainsFunc(b.Nodes, func(n api.NodeLoad) bool { return !n.Voter })
	})
	var counts []int
	total := 0
	for _, n := range b.Nodes {
		counts, total = append(counts, n.Replicas), total+n.Replicas
	}
	if total != 3*tables || slices.Max(counts)-slices.Min(counts) > 1+total/nodes/10 {
		t.Errorf("%d tables have these replicas on the nodes: %v", tables, counts)
	}
}

// judge prints the figures of each phase, and fails for each write that no kill excuses.
func (s *scaling) judge(t *testing.T) {
	t.Helper()
	writes := s.f.writes()
	for _, p := range s.phases {
		r := summarise(slices.DeleteFunc(slices.Clone(writes), func(w write) bool { return w.at < p.began || w.at >= p.ended }), p.ended)
		t.Logf("%-26s %6.1f s, %6d writes, %3d failed, p50 %v, p99 %v, longest %v", p.name, (p.ended - p.began).Seconds(), r.total, r.refused,
			r.p50.Round(100*time.Microsecond), r.p99.Round(100*time.Microsecond), r.longest.took.Round(time.Millisecond))
	}
	var failed []string
	for _, w := range writes {
		killed := slices.ContainsFunc(s.outages, func(p period) bool { return p.name == w.node && w.at+w.took >= p.began && w.at <= p.ended })
		if w.outcome != acked && !killed {
			failed = append(failed, fmt.Sprintf("%s/%s at %s after %v: %s", w.table, w.key, w.node, w.at, w.why))
		}
	}
	t.Logf("%d writes, %d refused by running nodes; kills: %v", len(writes), len(failed), s.victims)
	showList(t, "refused", failed)
}
