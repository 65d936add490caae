package overview

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/state/meta"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/sleep"
)

// Settings for sampling the positions of replicas. Sampling runs only while there are queries.
const (
	sampleInterval = 500 * time.Millisecond
	sampleTimeout  = 400 * time.Millisecond  // for one node's answer
	sampleLinger   = 5 * time.Second         // after the last query
	samplesKept    = 6                       // for computing rates
	rateWindow     = 1500 * time.Millisecond // minimum period of a rate
	maxLatency     = 1 << 40                 // cap on a peer's reported write latency, in microseconds
)

// position is a replica's progress, as its node reports it.
type position struct {
	table           api.TableID
	commit, applied uint64
}

// sample holds the positions of all nodes' replicas at one time. A node that did not answer is not
// in it.
type sample struct {
	at    time.Time
	view  *meta.View            // nil except in the newest sample
	nodes map[string]nodeReport // nil except in the newest sample
	// highest is the highest commit index of each table, in the order of the tables.
	highest []frontier
}

// nodeReport holds the positions of one node's replicas.
type nodeReport struct {
	all []position                    // in the order of the tables
	p99 map[api.TableID]time.Duration // write latency of owned tables with recent writes

	usage     usages
	activity  activities
	unreached string // the peers to which the node cannot connect, separated by spaces
}

// frontier is the highest commit index that any node reports for a table.
type frontier struct {
	table api.TableID
	index uint64
}

// samples holds the most recent samples.
type samples struct {
	wanted    chan struct{} // capacity 1
	changed   notify.Signal
	held      atomic.Int64 // number of local replicas in the last sample
	lastQuery atomic.Int64 // Unix time in nanoseconds
	mu        sync.Mutex
	last      []*sample // the newest at the end
}

func (g *samples) init() {
	g.wanted = make(chan struct{}, 1)
}

// want records a query, which starts or prolongs sampling.
func (g *samples) want() {
	g.lastQuery.Store(time.Now().UnixNano())
	select {
	case g.wanted <- struct{}{}:
	default:
	}
}

func (g *samples) add(n *sample) {
	g.mu.Lock()
	if k := len(g.last); k > 0 { // replace, not modify: snapshots may refer to it
		g.last[k-1] = &sample{at: g.last[k-1].at, highest: g.last[k-1].highest}
	}
	g.last = append(g.last, n)
	if len(g.last) > samplesKept {
		g.last = append([]*sample(nil), g.last[len(g.last)-samplesKept:]...)
	}
	g.mu.Unlock()
	g.changed.Fire()
}

// pair returns the newest sample, and an older one for computing rates. Each is nil if no recent
// sample qualifies.
func (g *samples) pair(now time.Time) (newest, older *sample) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, x := range slices.Backward(g.last) {
		switch {
		case newest == nil && now.Sub(x.at) > 4*sampleInterval:
			return nil, nil
		case newest == nil:
			newest = x
		case newest.at.Sub(x.at) > samplesKept*2*sampleInterval:
			return newest, older
		default:
			older = x
			if newest.at.Sub(x.at) >= rateWindow {
				return newest, older
			}
		}
	}
	return newest, older
}

// collect samples the positions on all live nodes while there are queries, until ctx ends.
func (ov *Overview) collect(ctx context.Context) error {
	g := &ov.samples
	for {
		select {
		case <-g.wanted:
		case <-ctx.Done():
			return nil
		}
		for time.Since(time.Unix(0, g.lastQuery.Load())) < sampleLinger {
			g.add(ov.collectOnce(ctx))
			if !sleep.For(ctx, sampleInterval) {
				return nil
			}
		}
	}
}

func (ov *Overview) collectOnce(ctx context.Context) *sample {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	g := &sample{at: time.Now(), view: ov.o.Metadata.View(), nodes: map[string]nodeReport{}}
	var mu sync.Mutex
	var all errgroup.Group
	for _, l := range g.view.Leases {
		node := l.Incarnation.Node
		if node == ov.o.Node || !ov.o.Peers.Heard(node) {
			continue // a silent node would use up the timeout
		}
		all.Go(func() error {
			b, err := ov.o.Call(ctx, node, wire.MethodPositions, nil)
			if err != nil {
				return nil // its positions stay unknown
			}
			if s, err := readReport(b); err == nil {
				mu.Lock()
				defer mu.Unlock()
				g.nodes[node] = s
			}
			return nil
		})
	}
	own := ov.localReport()
	_ = all.Wait() // the functions return no errors
	g.nodes[ov.o.Node] = own
	g.highest = highest(g.nodes)
	return g
}

// highest merges the nodes' reports into one frontier per table.
func highest(nodes map[string]nodeReport) []frontier {
	rest := make([]cursor, 0, len(nodes))
	most := 0
	for _, s := range nodes {
		rest = append(rest, cursor{s.all})
		most = max(most, len(s.all))
	}
	out := make([]frontier, 0, most)
	for {
		next := api.TableID(math.MaxUint64)
		more := false
		for i := range rest {
			if p := rest[i].rest; len(p) > 0 {
				next = min(next, p[0].table)
				more = true
			}
		}
		if !more {
			return out
		}
		f := frontier{table: next}
		for i := range rest {
			if p, ok := rest[i].at(next); ok {
				f.index = max(f.index, p.commit, p.applied)
				rest[i].rest = rest[i].rest[1:]
			}
		}
		out = append(out, f)
	}
}

// localReport returns the positions of this node's replicas.
func (ov *Overview) localReport() nodeReport {
	s := nodeReport{all: make([]position, 0, ov.samples.held.Load()), p99: map[api.TableID]time.Duration{}, usage: usages{}, activity: activities{}}
	ov.o.Positions(func(p owner.Position) {
		s.all = append(s.all, position{table: p.Table, commit: p.Commit, applied: p.Applied})
		if p.Usage != nil {
			s.usage[p.Table] = p.Usage
		}
		if p.Activity != nil {
			s.activity[p.Table] = *p.Activity
		}
		if p.WriteP99 > 0 {
			s.p99[p.Table] = p.WriteP99
		}
	})
	ov.o.Watches(func(table api.TableID, watches, lag int64) {
		a := s.activity[table]
		a.Watches = watches
		a.WatchLag = lag
		s.activity[table] = a
	})
	s.unreached = strings.Join(ov.o.Peers.Unreached(), " ")
	ov.samples.held.Store(int64(len(s.all)))
	return s
}

// AnswerPositions answers wire.MethodPositions.
func (ov *Overview) AnswerPositions(context.Context, []byte) ([]byte, error) {
	return appendReport(nil, ov.localReport()), nil
}

func appendReport(b []byte, s nodeReport) []byte {
	b = slices.Grow(b, 8*len(s.all)+8)
	b = wire.AppendUvarint(b, uint64(len(s.all)))
	last := api.TableID(0)
	for _, p := range s.all {
		b = wire.AppendUvarint(b, uint64(p.table-last))
		b = wire.AppendUvarint(wire.AppendUvarint(b, p.commit), p.applied)
		last = p.table
	}
	b = wire.AppendUvarint(b, uint64(len(s.p99)))
	last = 0
	for _, id := range slices.Sorted(maps.Keys(s.p99)) {
		b = wire.AppendUvarint(b, uint64(id-last))
		b = wire.AppendUvarint(b, uint64(s.p99[id].Microseconds()))
		last = id
	}
	b = appendActivities(appendUsages(b, s.usage), s.activity)
	b = appendUsedSizes(appendDiskSizes(b, s.usage), s.usage)
	return wire.AppendString(b, s.unreached)
}

// readReport decodes the output of appendReport. It ignores trailing data from later releases.
func readReport(b []byte) (nodeReport, error) {
	r := wire.NewReader(b)
	n := r.Count("replicas", 3)
	s := nodeReport{all: make([]position, 0, n), p99: map[api.TableID]time.Duration{}}
	last := api.TableID(0)
	for range n {
		last += api.TableID(r.Uvarint("table id"))
		s.all = append(s.all, position{table: last, commit: r.Uvarint("commit"), applied: r.Uvarint("applied")})
	}
	last = 0
	for range r.Count("tables that were written", 2) {
		last += api.TableID(r.Uvarint("table id"))
		s.p99[last] = time.Duration(min(r.Uvarint("time of a write"), maxLatency)) * time.Microsecond
	}
	err := r.Err()
	if err == nil {
		s.usage, b, err = readUsages(r.Rest())
	}
	if err == nil {
		s.activity, b, err = readActivities(b)
	}
	if err == nil {
		b, err = readDiskSizes(b, s.usage)
	}
	if err == nil {
		b, err = readUsedSizes(b, s.usage)
	}
	if err != nil {
		return s, err
	}
	r = wire.NewReader(b)
	s.unreached = r.String("unreached peers", len(b))
	return s, r.Err()
}

// cursor iterates over one node's positions in table order.
type cursor struct{ rest []position }

// at returns the position of a table. Ids must ascend from call to call.
func (c *cursor) at(id api.TableID) (position, bool) {
	for len(c.rest) > 0 && c.rest[0].table < id {
		c.rest = c.rest[1:]
	}
	if len(c.rest) > 0 && c.rest[0].table == id {
		return c.rest[0], true
	}
	return position{}, false
}

// frontierCursor iterates over a sample's frontiers in table order.
type frontierCursor struct{ rest []frontier }

// at returns the frontier of a table. Ids must ascend from call to call.
func (h *frontierCursor) at(id api.TableID) (uint64, bool) {
	for len(h.rest) > 0 && h.rest[0].table < id {
		h.rest = h.rest[1:]
	}
	if len(h.rest) > 0 && h.rest[0].table == id {
		return h.rest[0].index, true
	}
	return 0, false
}
