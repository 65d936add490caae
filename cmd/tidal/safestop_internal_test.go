//go:build unix

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/sleep"
)

// Each seed draws a cluster and its faults, and asks a command through every node whether a node may
// stop. If the answer is yes, the node is stopped, and every table must take a write. A cluster without
// faults must never be refused. The seed fixes the scenario, but not the order of the goroutines.
func TestStopThatIsCalledSafeIsSafe(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	for seed := range tier.Seeds(t, 3, 20, 2000) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { tryStopScenario(t, seed) })
	}
}

// Release 0.5.0 approves an unsafe stop in the scenario of this seed.
func TestStopIsSafeWhereAnEarlierReleaseWasWrong(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	tryStopScenario(t, 11)
}

func tryStopScenario(t *testing.T, seed uint64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := drawStopScenario(t, seed)
		command := drawFrom(s, stopCommands()...)
		faults := drawFrom(s, 0, 1, 1, 1, 2, 2)
		if faults == 0 {
			s.requireApproval(command)
			return
		}
		for range faults {
			s.inflictFault()
		}
		age := drawFrom(s, 0, 0, 400*time.Millisecond, 2*time.Second, 8*time.Second)
		t.Logf("the last fault is %s old", age)
		s.pass(age)
		s.stopIfApproved(command)
	})
}

// stopCommand is a way to ask whether a node may stop.
type stopCommand struct {
	line     string // with %s for the node
	approves func(code int, said string) bool
	claims   bool // it leaves the node drained if it exits with 0
}

func stopCommands() []stopCommand {
	succeeds := func(code int, _ string) bool { return code == 0 }
	doesNotWarn := func(_ int, said string) bool { return !strings.Contains(said, "warning") }
	return []stopCommand{
		{line: "roll --only %s --dry-run", approves: succeeds},
		{line: "roll --only %s --dry-run --max-unavailable 2 --by-zone", approves: succeeds},
		{line: "node drain %s --safe --timeout 4s", approves: succeeds, claims: true},
		{line: "node drain %s", approves: func(code int, said string) bool { return succeeds(code, said) && doesNotWarn(code, said) }, claims: true},
		{line: "node restart %s", approves: doesNotWarn}, // after the checks it fails, for lack of a binary
	}
}

type stopScenario struct {
	*faultSite

	random  *rand.Rand
	tables  []api.Table
	target  string // the node that is to stop
	running []string
}

func drawFrom[T any](s *stopScenario, options ...T) T { return options[s.random.IntN(len(options))] }

func drawStopScenario(t *testing.T, seed uint64) *stopScenario {
	t.Helper()
	s := &stopScenario{random: rand.New(rand.NewPCG(seed, 0))}
	zones := drawFrom(s, "xxx", "xyz", "xyz", "xxy", "xyzx", "xyzxy")
	s.faultSite = newFaultSite(t, zones, nil)
	s.running = slices.Clone(s.ids)
	s.target = drawFrom(s, s.ids...)
	for range drawFrom(s, 1, 2, 3) {
		s.addTable(drawFrom(s, 3, 3, len(zones)))
	}
	withTraffic := drawFrom(s, false, true)
	t.Logf("zones %s, traffic %t, node %s is to stop", zones, withTraffic, s.target)
	if withTraffic {
		var writer sync.WaitGroup
		tables := s.tables
		writer.Go(func() {
			for sleep.For(t.Context(), 200*time.Millisecond) {
				s.tryWrites(tables)
			}
		})
		t.Cleanup(writer.Wait)
	}
	s.pass(time.Second)
	return s
}

func (s *stopScenario) addTable(replicas int) {
	name := fmt.Sprint("t", len(s.tables))
	if code, _ := s.tidal(fmt.Sprintf("tables create %s --replicas %d", name, replicas)); code != 0 && len(s.tables) > 0 {
		return // an earlier fault prevents it
	}
	table, err := s.admin.Table(s.Context(), name)
	s.check(err)
	s.Logf("table %s has %d replicas", name, replicas)
	s.tables = append(s.tables, table)
}

func (s *stopScenario) tryWrites(tables []api.Table) {
	for _, table := range tables {
		ctx, cancel := context.WithTimeout(s.Context(), 300*time.Millisecond)
		_, _ = s.admin.Put(ctx, table.Name, "k", []byte("v"), client.WriteOptions{}) // a fault may refuse it
		cancel()
	}
}

func without(ids []string, id string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(other string) bool { return other == id })
}

func (s *stopScenario) inflictFault() {
	victim := drawFrom(s, s.running...)
	peer := drawFrom(s, without(without(s.ids, victim), s.target)...)
	fault := drawFrom(s, "link", "link", "one-way link", "one-way link", "death", "drain", "lag", "stall", "full disk", "small table")
	s.Logf("fault: %s at node %s, towards %s", fault, victim, peer)
	switch fault {
	case "link":
		s.breakLink(victim, peer)
		s.breakLink(peer, victim)
	case "one-way link":
		s.breakLink(victim, peer)
	case "death":
		s.crash(victim)
		s.running = without(s.running, victim)
	case "drain":
		s.tidal("node drain " + victim + " --allow-unavailable --cluster " + victim)
	case "lag":
		s.disks[victim].syncTime.Store(int64(700 * time.Millisecond))
		s.tryWrites(s.tables)
	case "stall":
		s.disks[victim].hang()
		s.tryWrites(s.tables) // nobody can know of it before the node writes
	case "full disk":
		s.disks[victim].fill()
		s.pass(2 * time.Second) // nor of this before the node measures its space
	case "small table":
		s.addTable(drawFrom(s, 1, 2))
	}
}

// ask runs a command with one node as its only endpoint.
func (s *stopScenario) ask(command stopCommand, through string) (approved bool) {
	line := fmt.Sprintf(command.line, s.target) + " --cluster " + through
	code, said := s.tidal(line)
	s.Logf("tidal %s: exit code %d\n%s", line, code, said)
	return command.approves(code, said)
}

func (s *stopScenario) requireApproval(command stopCommand) {
	for _, through := range s.ids {
		if !s.ask(command, through) {
			s.Fatalf("a healthy cluster is refused through node %s", through)
		}
		if command.claims {
			s.do("node undrain " + s.target)
		}
	}
	if !s.stopsPromptly(s.target) {
		s.Fatal("the node's own stop is refused in a healthy cluster")
	}
	s.requireWrites()
}

func (s *stopScenario) stopIfApproved(command stopCommand) {
	for _, i := range s.random.Perm(len(s.running)) {
		if s.ask(command, s.running[i]) {
			s.Log("the stop is approved")
			s.crash(s.target)
			s.requireWrites()
			return
		}
	}
}

// requireWrites skips the tables without a replica on the stopped node, which only the faults can have hurt.
func (s *stopScenario) requireWrites() {
	for _, table := range s.tables {
		affected := slices.ContainsFunc(table.Replicas, func(r api.Replica) bool { return r.Node == s.target })
		takesWrite := func(through string) bool { return s.put(through, table.Name, 10*time.Second) == nil }
		if affected && !slices.ContainsFunc(without(s.running, s.target), takesWrite) {
			_, status := s.tidal("status")
			s.Fatalf("after the stop of node %s, table %s takes no write:\n%s", s.target, table.Name, status)
		}
	}
}

// stopsPromptly stops a node gracefully. A node that gets no approval waits 17 s for it.
func (s *faultSite) stopsPromptly(id string) bool {
	begun := time.Now()
	s.terminate[id]()
	return time.Since(begun) < 15*time.Second
}

func TestOwnStopWaitsIfTheOthersCouldNotWrite(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	for name, inflict := range map[string]func(*faultSite){
		"b cannot dial c":     func(s *faultSite) { s.breakLink("b", "c") },
		"c cannot dial b":     func(s *faultSite) { s.breakLink("c", "b") },
		"the disk of c hangs": func(s *faultSite) { s.disks["c"].hang() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newFaultSite(t, "xyz", nil)
				s.do("node drain a --safe") // so that no hand-over delays the stop
				s.do("node undrain a")
				s.pass(time.Second)
				inflict(s)
				if s.stopsPromptly("a") {
					t.Error("the stop of node a was approved")
				}
			})
		})
	}
}

func TestEveryNodeGivesTheSameAnswerAboutAStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFaultSite(t, "xyz", nil)
		s.do("tables create orders")
		s.do("tables handover orders --to b")
		s.breakLink("b", "c")
		s.breakLink("c", "b")
		s.pass(15 * time.Second)
		for _, through := range s.ids {
			s.expect("roll --dry-run --only a --cluster "+through, 7, "node b cannot reach c")
			s.expect("roll --dry-run --only c --cluster "+through, 0, "the other nodes reach each other")
			s.do("node drain c --safe --timeout 10s --cluster " + through)
			s.do("node undrain c --cluster " + through)
			s.pass(time.Second)
		}
		s.expect("node remove a --yes", 7, "warning: .*node b cannot reach c")

		s.breakLink("a", "c")
		s.breakLink("c", "a")
		s.pass(10 * time.Second)
		for _, through := range s.ids {
			if _, said := s.tidal("node restart a --cluster " + through); !strings.Contains(said, "warning: a quorum needs node a") {
				t.Errorf("with node c cut off, node %s says:\n%s", through, said)
			}
		}
	})
}

func TestCrashesHoldUpASafeDrainButNoRoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFaultSite(t, "xyz", nil)
		s.crashTwice("b")
		s.expect("node drain a --safe --timeout 3s", 6, "crash repeatedly: b")
		s.expect("roll --dry-run", 0, "crash repeatedly: b")
		s.terminate["b"]()
		s.start("b")
		s.do("node drain a --safe --timeout 30s")
	})
}

func (s *faultSite) crashTwice(id string) {
	for range 2 {
		s.pass(time.Second)
		s.crash(id)
		s.start(id)
		s.do("wait ready")
	}
}
