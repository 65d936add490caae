package recipe

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
)

// sharedMachines is a fake system of shards, and the driver that reboots its machines. The name of a node is
// that of its shard and that of its machine, so x2 is the node of shard x on machine 2.
type sharedMachines struct {
	system.Cluster // The tests call no other methods than those below.

	t *testing.T

	mu        sync.Mutex
	primaries map[string]string // by shard
	boots     map[string]int    // by machine
}

func shardOf(node string) string   { return node[:1] }
func machineOf(node string) string { return node[1:] }

func (s *sharedMachines) State(_ context.Context, node string) system.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return system.State{
		Incarnation: system.Read(node+"."+strconv.Itoa(s.boots[machineOf(node)]), nil),
		Leads:       s.primaries[shardOf(node)] == node,
		Group:       shardOf(node),
	}
}

func (*sharedMachines) Facts(context.Context, string) facts.Set { return facts.Set{} }

func (s *sharedMachines) MayStop(_ context.Context, q system.Question) (system.Effects, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Once all three machines have rebooted, the roll's last look asks about each node alone.
	isAboutMachine := len(q.Nodes) >= 2 && q.Reboots
	if !isAboutMachine && len(s.boots) < 3 {
		s.t.Errorf("the question %+v is not about the reboot of a whole machine", q)
	}
	return system.Effects{}, nil
}

func (s *sharedMachines) HandOver(_ context.Context, request system.HandoverRequest) error {
	node, preferred := request.Leader, request.Preferred
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.primaries[shardOf(node)] == node {
		s.primaries[shardOf(node)] = preferred[0]
	}
	return nil
}

func (s *sharedMachines) Restart(_ context.Context, n clusterview.Node, _ roll.Hold) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, primary := range s.primaries {
		if machineOf(primary) == machineOf(n.ID) {
			s.t.Errorf("the machine of the primary %s reboots", primary)
		}
	}
	s.boots[machineOf(n.ID)]++
	return nil
}

// open returns the cluster as a new operator's process sees it.
func (s *sharedMachines) open() *Cluster {
	nodes := map[string]map[string]any{}
	for _, id := range []string{"x1", "z1", "x2", "y2", "y3", "z3"} {
		nodes[id] = map[string]any{"host": machineOf(id)}
	}
	cluster, _ := withFakeSystem(s.t, &Settings{Profile: "valkey", Restart: "false", Nodes: nodes})
	cluster.mu.system = s
	return cluster
}

func (s *sharedMachines) plan() *plans.Plan {
	view, err := s.open().View(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	for i := range view.Nodes {
		view.Nodes[i].Machine = machineOf(view.Nodes[i].ID)
	}
	p, err := plans.New(view, plans.Options{Driver: clusterview.KindGeneric, Preset: plans.PresetReboot, Stall: 10 * time.Second})
	if err != nil || len(checks.Blocked(p.Checks)) > 0 {
		s.t.Fatalf("%v: %+v", err, p)
	}
	return p
}

// run runs a roll, and ends it like a kill once it has recorded that number of states.
func (s *sharedMachines) run(p *plans.Plan, journal *File, held api.Roll, killAfter int) error {
	ctx, kill := context.WithCancel(s.t.Context())
	defer kill()

	cluster := s.open()
	cluster.StopsWith = p.StopsWith
	runner := &roll.Runner{System: cluster, Journal: killableJournal{journal}, Plan: p, Roll: held, Look: time.Millisecond}
	runner.Driver = s
	runner.Safe = func(ctx context.Context, nodes []clusterview.Node) checks.Check {
		return cluster.CheckSafeInPlan(ctx, p, nodes)
	}
	runner.Say = func(e roll.Event) {
		if e.Event == "state" {
			killAfter--
		}
		if killAfter == 0 {
			kill()
		}
	}
	_, err := runner.Run(ctx)
	return err
}

// killableJournal takes nothing from a runner whose context has ended.
type killableJournal struct{ *File }

func (j killableJournal) ChangeRoll(ctx context.Context, a api.RollAction, id uint64, c api.RollChange) (api.Roll, error) {
	if ctx.Err() != nil {
		return api.Roll{}, ctx.Err()
	}
	return j.File.ChangeRoll(ctx, a, id, c)
}

// The first machine takes one state for each step of its two nodes, so the kills cover all of them.
func TestEachMachineRebootsOnceAndGetsItsPrimaryBackWhereverTheRollIsKilled(t *testing.T) {
	t.Parallel()
	for killAfter := 1; killAfter <= 2*len(roll.States()); killAfter++ {
		t.Run(strconv.Itoa(killAfter), func(t *testing.T) {
			t.Parallel()
			spread := map[string]string{"x": "x1", "y": "y2", "z": "z3"}
			s := &sharedMachines{t: t, primaries: maps.Clone(spread), boots: map[string]int{}}
			p := s.plan()
			journal, held := begunRoll(t)

			if err := s.run(p, journal, held, killAfter); !errors.Is(err, context.Canceled) {
				t.Fatalf("the first run ends with %v", err)
			}
			held, err := journal.ChangeRoll(t.Context(), api.RollTake, held.ID, api.RollChange{Epoch: held.Epoch, By: "ann", Force: true})
			if err != nil {
				t.Fatal(err)
			}
			if err = s.run(p, journal, held, -1); err != nil {
				t.Fatalf("the second run ends with %v", err)
			}

			if !slices.Equal(slices.Collect(maps.Values(s.boots)), []int{1, 1, 1}) || !maps.Equal(s.primaries, spread) {
				t.Errorf("the machines have booted %v times, and the primaries are %v", s.boots, s.primaries)
			}
		})
	}
}

func begunRoll(t *testing.T) (*File, api.Roll) {
	t.Helper()
	journal, err := OpenFile(filepath.Join(t.TempDir(), "journal"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(journal.Close)
	held, err := journal.ChangeRoll(t.Context(), api.RollStart, 0, api.RollChange{By: "ann", Data: []byte("{}")})
	if err != nil {
		t.Fatal(err)
	}
	return journal, held
}

func TestNodeThatStopsTooDoesNotTakeOver(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	cluster.StopsWith = func(string) []string { return []string{"b"} }
	planOf(t, cluster, plans.Options{})

	if _, err := cluster.Drain(t.Context(), "a", roll.Hold{}); err != nil || !slices.Equal(fake.handedOver, []string{"a", "c"}) {
		t.Errorf("the handover is %v: %v", fake.handedOver, err)
	}
}
