package overview

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/directory"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/state/meta"
)

// Metadata is this node's view of the metadata. cluster.Metadata implements it.
type Metadata interface {
	View() *meta.View
	Changed() <-chan struct{}
	Formed() bool
	Draining() bool
	RaftLeader() (node string, term uint64)
	Withdrew(inc api.Incarnation) bool
}

// Peers is the condition of the other nodes. cluster.Peers implements it.
type Peers interface {
	Heard(node string) bool
	DiskFull(node string) bool
	DownText(node string) string
	Unreached() []string
}

// Placement has the preferred owners. cluster.Placement implements it.
type Placement interface {
	Places() (places map[api.TableID]string, version uint64)
	PinnedBy(id api.TableID, node string) string
}

// Options configure an Overview.
type Options struct {
	Node      string // own id
	Metadata  Metadata
	Peers     Peers
	Placement Placement
	Directory *directory.Directory
	// Opened is closed once the metadata is open.
	Opened <-chan struct{}
	// Head returns the cluster's status without tables.
	Head func() api.Status
	// Call calls another node.
	Call func(ctx context.Context, node string, method wire.Method, payload []byte) ([]byte, error)
	// Positions calls f for each replica on this node, in the order of the table ids.
	Positions func(f func(owner.Position))
	// Watches calls f for each table that is watched on this node, with the lag of the slowest watch in revisions.
	Watches func(f func(table api.TableID, watches, lag int64))
	// Events receives the changes. It must not block.
	Events func(api.Event)
}

// Overview observes the cluster. It is safe for concurrent use.
type Overview struct {
	o       Options
	samples samples
	cache   snapshotCache
}

// New returns an Overview that does nothing until Run.
func New(o Options) *Overview {
	ov := &Overview{o: o}
	ov.samples.init()
	return ov
}

// Run emits events and collects the positions of replicas until ctx ends.
func (ov *Overview) Run(ctx context.Context) error {
	select {
	case <-ov.o.Opened:
	case <-ctx.Done():
		return nil
	}
	var g errgroup.Group
	g.Go(func() error { return ov.watch(ctx) })
	g.Go(func() error { return ov.collect(ctx) })
	return g.Wait()
}

// surveyTimeout bounds each request of a survey, so that a scrape ends in time in a broken cluster.
const surveyTimeout = time.Second

// Survey gathers inside a node what `tidal status` gathers from outside, so that the metrics show
// the same findings. It is safe for concurrent use.
type Survey struct {
	Overview *Overview
	Local    func(tables bool) api.LocalStatus
	Roll     func(ctx context.Context, id uint64) (api.Roll, error)
	Balance  func(ctx context.Context) (api.Balance, error)

	running singleflight.Group
}

// AnswerLocalStatus answers wire.MethodLocalStatus.
func (sv *Survey) AnswerLocalStatus(context.Context, []byte) ([]byte, error) {
	return json.Marshal(sv.Local(false))
}

// Findings returns the findings of the cluster, given the summary of its tables. Concurrent scrapes
// share one survey, because it calls every member.
func (sv *Survey) Findings(ctx context.Context, summary *api.Window) []api.Finding {
	result, _, _ := sv.running.Do("", func() (any, error) { return sv.gather(ctx, summary).Findings(), nil })
	findings, _ := result.([]api.Finding)
	return findings
}

func (sv *Survey) gather(ctx context.Context, summary *api.Window) *api.Overview {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	view := sv.Overview.o.Metadata.View()
	o := &api.Overview{Status: sv.Overview.o.Head(), At: time.Now()}
	o.Status.Window = new(*summary)
	o.Status.Window.Total = len(view.Tables)
	dropSilentLeader(&o.Status)

	var requests sync.WaitGroup
	if o.Status.HearsQuorum() && view.OpenRoll() != nil {
		requests.Go(func() {
			if roll, err := sv.Roll(ctx, 0); err == nil {
				o.Roll = &roll
			}
		})
	}
	if o.Status.HearsQuorum() && o.Status.Rescaling() {
		requests.Go(func() {
			if balance, err := sv.Balance(ctx); err == nil {
				o.Balance = &balance
			}
		})
	}
	members := o.Status.Members
	locals := make([]*api.LocalStatus, len(members))
	failures := make([]string, len(members))
	for i := range members {
		requests.Go(func() {
			var err error
			if locals[i], err = sv.LocalStatusOf(ctx, members[i].Node); err != nil {
				failures[i] = err.Error()
			}
		})
	}
	requests.Wait()
	for i := range members {
		o.Members = append(o.Members, o.View(&members[i], locals[i], failures[i]))
	}
	return o
}

// LocalStatusOf returns a member's own report.
func (sv *Survey) LocalStatusOf(ctx context.Context, node string) (*api.LocalStatus, error) {
	cluster := &sv.Overview.o
	if node == cluster.Node {
		return new(sv.Local(false)), nil
	}
	if !cluster.Peers.Heard(node) { // it would use up the timeout
		return nil, errors.New("it sends no heartbeats")
	}
	answer, err := cluster.Call(ctx, node, wire.MethodLocalStatus, nil)
	if err != nil {
		return nil, err
	}
	var local api.LocalStatus
	if err = json.Unmarshal(answer, &local); err != nil {
		return nil, err
	}
	return &local, nil
}
