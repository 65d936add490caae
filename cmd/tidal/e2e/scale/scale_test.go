package scale_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

func TestGrowingAndShrinkingRefusesNothing(t *testing.T) { growAndShrink(t, false) }

// This test kills the metadata leader, senders, receivers and the operator's command at random moments. Only writes that
// were sent to a killed node may fail.
func TestGrowingAndShrinkingSurvivesKills(t *testing.T) { growAndShrink(t, true) }

// growAndShrink takes a cluster from 3 to 5 nodes and back, under writers that never retry. The balancer makes all moves.
// Each round removes two random nodes, which join again empty in the next.
func growAndShrink(t *testing.T, kills bool) {
	t.Helper()
	tier.SkipBelow(t, tier.Release)
	rounds := tier.Pick(t, 2, 2, 10)
	c := rig.NewCluster(t, rig.Options{Nodes: 5, Joiners: 2, Direct: true, Faults: rig.QuickBalancer})
	c.StartAll(t)
	tables := c.DefaultTables(t, 10)
	c.Preload(t, tables, 20)
	s := &scaling{c: c, kills: kills, victims: map[string]int{}}
	s.f = rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 2, Rate: 200 / float64(len(tables)), Absent: 2})
	s.phase("before", func() { rig.Pause(10 * time.Second) })
	outside := c.Nodes[3:]
	for i := range rounds {
		s.phase(fmt.Sprintf("round %d: %s and %s join", i+1, outside[0].ID, outside[1].ID), func() {
			c.JoinEmpty(t, outside...)
			s.command(t, nil, "cluster", "balance", "--wait")
			s.even(t, 5, len(tables))
		})
		order := rand.Perm(5)
		outside = []*rig.Node{c.Nodes[order[0]], c.Nodes[order[1]]}
		s.phase(fmt.Sprintf("round %d: %s and %s leave", i+1, outside[0].ID, outside[1].ID), func() {
			s.remove(t, outside)
			s.even(t, 3, len(tables))
		})
	}
	c.VerifyReplicas(t, s.f, tables)
	for _, name := range tables {
		c.Admin(t, 0, "tables check "+name)
	}
	s.judge(t)
}

// scaling is one run of growAndShrink.
type scaling struct {
	c       *rig.Cluster
	f       *rig.Fleet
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
	began := time.Since(s.f.Began)
	run()
	s.phases = append(s.phases, period{name, began, time.Since(s.f.Began)})
}

func (s *scaling) remove(t *testing.T, nodes []*rig.Node) {
	t.Helper()
	outages := len(s.outages)
	s.c.Admin(t, 0, "node remove --yes --no-wait "+nodes[0].ID+" "+nodes[1].ID)
	s.command(t, nodes, "node", "remove", "--yes", nodes[0].ID, nodes[1].ID)
	for _, n := range nodes {
		if slices.ContainsFunc(s.outages[outages:], func(p period) bool { return p.name == n.ID }) {
			n.Kill() // it may have been removed while it was down
		} else {
			n.ExitsCleanly(t)
		}
	}
}

// command runs a command to its end, with two kills meanwhile if those are on. A command that is
// killed runs again.
func (s *scaling) command(t *testing.T, leaving []*rig.Node, args ...string) {
	t.Helper()
	for kills := 2; ; {
		var out bytes.Buffer
		cmd := s.c.Command(t, s.c.AsAdminAt(s.c.RunningNodes(), args...)...)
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
func (s *scaling) chooseVictim(t *testing.T) (role string, victim *rig.Node) {
	t.Helper()
	b := s.c.AwaitBalance(t, "moves, or none to come", func(b *api.Balance) bool { return b.Moving > 0 || b.Planned == 0 })
	var status api.Status
	rig.Eventually(t, rig.ScalePatience, func() error { return s.c.GetAny("/cluster/status", &status) })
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
	rig.Pause(rand.N(500 * time.Millisecond))
	for _, n := range s.c.RunningNodes() {
		if n.ID == id {
			return role, n
		}
	}
	return "command", nil
}

// crash kills a node and starts it again, before or after its lease has run out.
func (s *scaling) crash(t *testing.T, n *rig.Node, leaving []*rig.Node) {
	t.Helper()
	i, began := slices.Index(s.c.Nodes, n), time.Since(s.f.Began)
	n.Kill()
	rig.Eventually(t, rig.ScalePatience, func() error { return s.f.OutOfRotation(i) })
	s.outages = append(s.outages, period{n.ID, began, time.Since(s.f.Began)})
	rig.Pause(rand.N(5 * time.Second))
	n.Start(t, s.c.Options.Faults)
	if !slices.Contains(leaving, n) {
		rig.Eventually(t, rig.ScalePatience, func() error { return s.c.Health(i) })
	}
}

// even checks that all nodes vote on the metadata and hold about the same number of replicas.
func (s *scaling) even(t *testing.T, nodes, tables int) {
	t.Helper()
	b := s.c.AwaitBalance(t, "rest", func(b *api.Balance) bool {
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
	writes := s.f.Writes()
	for _, p := range s.phases {
		r := rig.Summarise(slices.DeleteFunc(slices.Clone(writes), func(w rig.Write) bool { return w.At < p.began || w.At >= p.ended }), p.ended)
		t.Logf("%-26s %6.1f s, %6d writes, %3d failed, p50 %v, p99 %v, longest %v", p.name, (p.ended - p.began).Seconds(), r.Total, r.Refused,
			r.P50.Round(100*time.Microsecond), r.P99.Round(100*time.Microsecond), r.Longest.Took.Round(time.Millisecond))
	}
	var failed []string
	for _, w := range writes {
		killed := slices.ContainsFunc(s.outages, func(p period) bool { return p.name == w.Node && w.At+w.Took >= p.began && w.At <= p.ended })
		if w.Outcome != rig.Acked && !killed {
			failed = append(failed, fmt.Sprintf("%s/%s at %s after %v: %s", w.Table, w.Key, w.Node, w.At, w.Why))
		}
	}
	t.Logf("%d writes, %d refused by running nodes; kills: %v", len(writes), len(failed), s.victims)
	rig.ShowList(t, "refused", failed)
}
