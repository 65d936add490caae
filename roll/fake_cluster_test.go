package roll_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/clusterview/viewtest"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// fakeCluster is a fake cluster, journal and driver, in virtual time.
type fakeCluster struct {
	mu       sync.Mutex
	view     *clusterview.View
	starts   map[string]int
	away     map[string]time.Time // when a node that restarts is back; zero: never
	claimed  map[string]bool
	leads    int      // drains after which a node still leads the metadata
	touched  []string // nodes that were told to restart
	most     int      // nodes away at once
	shut     int64    // milliseconds for which a restart shuts the port
	counts   map[string]api.RequestCounts
	recent   map[string]api.RequestCounts // of the last minute
	left     map[string]api.RequestCounts // of the run before
	roll     api.Roll
	journal  []string // "node state"
	events   []roll.Event
	restarts func(s *fakeCluster, id string) error          // nil: back after a second
	views    func(s *fakeCluster) error                     // nil: they come
	notes    func(a api.RollAction, c api.RollChange) error // nil: the journal takes all

	closings int // the unused connections, and also the stalled transfers, that each restart closes
}

func newFakeCluster() *fakeCluster {
	s := &fakeCluster{
		view: viewtest.Healthy(), starts: map[string]int{"a": 1, "b": 1, "c": 1}, away: map[string]time.Time{}, claimed: map[string]bool{},
		counts: map[string]api.RequestCounts{}, recent: map[string]api.RequestCounts{}, left: map[string]api.RequestCounts{},
		roll: api.Roll{ID: 1, Epoch: 1, Status: api.RollRunning}, shut: 70,
	}
	return s
}

func (s *fakeCluster) nodeLocked(id string) *clusterview.Node {
	n, _ := s.view.Node(id)
	return n
}

// settleLocked applies the changes that are due.
func (s *fakeCluster) settleLocked() {
	for id, at := range s.away {
		if at.IsZero() || time.Now().Before(at) {
			continue
		}
		delete(s.away, id)
		s.starts[id]++
		s.left[id], s.counts[id] = s.counts[id], api.RequestCounts{}
		s.nodeLocked(id).Incarnation = fmt.Sprintf("%s.%d.00000001", id, s.starts[id])
	}
}

func (s *fakeCluster) View(context.Context) (*clusterview.View, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settleLocked()
	if s.views != nil {
		if err := s.views(s); err != nil {
			return nil, err
		}
	}
	v := *s.view
	v.At, v.Nodes, v.Tables = time.Now(), slices.Clone(v.Nodes), slices.Clone(v.Tables)
	for i := range v.Nodes {
		if s.claimed[v.Nodes[i].ID] {
			v.Nodes[i].Wrong, v.Nodes[i].Draining = []string{"draining"}, true
		}
	}
	return &v, nil
}

func (s *fakeCluster) Drain(_ context.Context, id string, h roll.Hold) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.Epoch != s.roll.Epoch {
		return 0, &api.Error{Code: api.CodeStaleEpoch, Message: "stale"}
	}
	s.claimed[id] = true
	if s.leads > 0 {
		s.leads--
	} else if s.view.MetaLeader == id {
		s.view.MetaLeader = map[string]string{"a": "b", "b": "c", "c": "a"}[id]
	}
	return 0, nil
}

func (s *fakeCluster) Undrain(_ context.Context, id string, _ roll.Hold) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.claimed, id)
	return nil
}

func (*fakeCluster) Capabilities() roll.Capabilities { return roll.Capabilities{} }

// capableCluster gives a cluster other capabilities.
type capableCluster struct {
	roll.System

	capabilities roll.Capabilities
}

func (c capableCluster) Capabilities() roll.Capabilities { return c.capabilities }

func (s *fakeCluster) Routes(context.Context, string) ([]string, error) { return nil, nil }

func (s *fakeCluster) Requests(_ context.Context, id string) (api.RequestReport, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settleLocked()
	if _, away := s.away[id]; away {
		return api.RequestReport{}, errors.New("away")
	}
	r := api.RequestReport{Node: id, Incarnation: api.Incarnation{Node: id, Start: uint64(s.starts[id]), Suffix: 1}, Total: s.counts[id], Recent: s.recent[id]}
	if s.starts[id] > 1 {
		r.Before = &api.RequestsBefore{Incarnation: api.Incarnation{Node: id, Start: uint64(s.starts[id] - 1), Suffix: 1}, Total: s.left[id], ShutMillis: s.shut}
		r.Before.UnusedConnections = s.closings
		r.Before.StalledTransfers = s.closings
	}
	return r, nil
}

func (s *fakeCluster) Restart(_ context.Context, n clusterview.Node, h roll.Hold) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.Epoch != s.roll.Epoch {
		return &api.Error{Code: api.CodeStaleEpoch, Message: "stale"}
	}
	s.touched = append(s.touched, n.ID)
	delete(s.claimed, n.ID)
	s.nodeLocked(n.ID).Incarnation = ""
	s.away[n.ID] = time.Now().Add(time.Second)
	s.most = max(s.most, len(s.away))
	if s.restarts != nil {
		return s.restarts(s, n.ID)
	}
	return nil
}

func (s *fakeCluster) ChangeRoll(_ context.Context, a api.RollAction, _ uint64, c api.RollChange) (api.Roll, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.Epoch != s.roll.Epoch {
		return api.Roll{}, &api.Error{Code: api.CodeStaleEpoch, Message: "stale"}
	}
	if s.notes != nil {
		if err := s.notes(a, c); err != nil {
			return api.Roll{}, err
		}
	}
	switch a { //nolint:exhaustive // a runner does no more
	case api.RollNote:
		if p := (&api.RollNode{Data: c.Data}).Progress(); p == nil || p.Waiting == "" { // a wait is no step
			s.journal = append(s.journal, c.Node+" "+c.State)
		}
		i := slices.IndexFunc(s.roll.Nodes, func(n api.RollNode) bool { return n.Node == c.Node })
		if i < 0 {
			s.roll.Nodes, i = append(s.roll.Nodes, api.RollNode{Node: c.Node}), len(s.roll.Nodes)
		}
		s.roll.Nodes[i].State, s.roll.Nodes[i].Data = c.State, c.Data
	case api.RollEnd:
		s.roll.Status, s.roll.Why, s.roll.Report = c.Status, c.Why, c.Data
	}
	return s.roll, nil
}

// last returns the journal's last note.
func (s *fakeCluster) last() string {
	if len(s.journal) == 0 {
		return ""
	}
	return s.journal[len(s.journal)-1]
}

func (s *fakeCluster) say(e roll.Event) { s.events = append(s.events, e) }

// run rolls the fakeCluster; stop may be nil.
func (s *fakeCluster) run(t *testing.T, o plans.Options, change func(r *roll.Runner)) (*reports.Report, error) {
	t.Helper()
	if o.Stall == 0 {
		o.Stall = 30 * time.Second
	}
	if o.Settle == 0 {
		o.Settle = 3 * time.Second
	}
	v, err := s.View(t.Context())
	if err != nil {
		v = s.view
	}
	p, err := plans.New(v, o)
	if err != nil {
		t.Fatal(err)
	}
	r := &roll.Runner{System: s, Journal: s, Procedure: roll.Procedure{Driver: s}, Plan: p, Roll: s.roll, By: "ann", Operator: roll.Operator{Say: s.say}}
	if change != nil {
		change(r)
	}
	return r.Run(t.Context())
}

func (s *fakeCluster) wantTouched(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(s.touched, want) {
		t.Errorf("restarted %v, want %v", s.touched, want)
	}
	if s.most > 1 {
		t.Errorf("%d nodes were away at once", s.most)
	}
	if len(s.claimed) > 0 {
		t.Errorf("claims are left: %v", s.claimed)
	}
}
