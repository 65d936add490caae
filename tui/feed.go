package tui

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

// minPollPause is the shortest pause between two polls. It keeps a loop from spinning when its
// requests fail at once.
const minPollPause = 20 * time.Millisecond

// Source provides the dashboard's data. *client.Client implements it.
type Source interface {
	client.Source
	Events(ctx context.Context, endpoint, after string, f func(api.Event)) error
	Orders
}

// Orders are the operator's actions on the cluster.
type Orders interface {
	DrainNode(ctx context.Context, node string, o api.NodeOrder) (api.NodeReport, error)
	UndrainNode(ctx context.Context, node string, o api.NodeOrder) (api.NodeReport, error)
	HandTable(ctx context.Context, table string, o api.HandOver) (api.Table, error)
}

// Journal provides the history of rolls. *client.Client implements it.
type Journal interface {
	Rolls(ctx context.Context) ([]api.Roll, error)
	Roll(ctx context.Context, id uint64) (api.Roll, error) // id 0 selects the newest roll
}

// Intervals and limits of a feed.
const (
	DefaultInterval = 500 * time.Millisecond
	requestTimeout  = time.Second            // timeout of one request
	hedgeAfter      = 150 * time.Millisecond // delay before a hedged request to the next node
	maxBackoff      = 2 * time.Second        // longest retry delay while no node responds
	overdueAfter    = 200 * time.Millisecond // heartbeat silence that triggers faster polling
	fastInterval    = 150 * time.Millisecond // the faster polling interval
	downInterval    = 2 * time.Second        // polling interval for an unresponsive node
	// With up to this many nodes, each is polled at the feed's interval. With up to twice as many,
	// the interval is doubled, and so on.
	nodesPerStep = 10
	rollsEvery   = 2 * time.Second // polling interval for the roll journal
	eventsHeld   = 1000
	samples      = 600 // samples kept per series
	seriesHeld   = 2000
	rateSpan     = 3 * time.Second // window for request rates
)

// feed polls the nodes in the background, and keeps their latest responses in a Picture. It is safe
// for concurrent use.
//
// One goroutine polls the cluster's status, and each member has two more, for its local status and
// its events. None of them holds mu during a request, so a node that hangs cannot block the screen.
// The feed never modifies data that snapshot has handed out. For example, it copies the map Locals
// to store a new local status, so the model can draw its Picture without a lock.
type feed struct {
	src      Source
	interval time.Duration
	wake     chan struct{}
	refocus  chan struct{} // the focus has changed
	changed  func()        // called after each new status
	tasks    sync.WaitGroup
	mu       struct {
		sync.Mutex
		picture  Picture // Locals, Events, Writes and Tables are copy-on-write
		nodes    map[string]*polledNode
		reports  []api.Event // the events of all nodes
		unmerged bool        // reports has events that are not in the picture yet
	}
}

// polledNode is the feed's state for one node.
type polledNode struct {
	address string
	stop    context.CancelFunc
	past    []counts
	lastID  string // id of the last event
}

// counts is a sample of a node's counters.
type counts struct {
	at  time.Time
	inc api.Incarnation
	req api.RequestCounts
	cpu float64 // CPU time in seconds, or NaN if unknown
}

func newFeed(src Source, name string, interval time.Duration) *feed {
	f := &feed{
		src:      src,
		interval: interval,
		wake:     make(chan struct{}, 1),
		refocus:  make(chan struct{}, 1),
		changed:  func() {},
	}
	f.mu.nodes = map[string]*polledNode{}
	f.mu.picture = Picture{Cluster: name, Locals: map[string]Local{}, Tables: map[api.TableID]Series{}}
	f.mu.picture.statusSlack = max(0, interval-DefaultInterval)
	return f
}

// snapshot returns the current picture.
func (f *feed) snapshot(now time.Time) Picture {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.unmerged {
		f.mergeEventsLocked()
	}
	p := f.mu.picture
	p.Now = now
	return p
}

// setQuery selects the tables to fetch. A changed query triggers an immediate poll.
func (f *feed) setQuery(q api.TableQuery) {
	f.mu.Lock()
	same := sameQuery(f.mu.picture.Query, q)
	f.mu.picture.Query = q
	f.mu.Unlock()
	if !same {
		select {
		case f.wake <- struct{}{}:
		default:
		}
	}
}

func sameQuery(a, b api.TableQuery) bool {
	sameFollow := a.Follow == b.Follow
	if a.Follow != nil && b.Follow != nil {
		sameFollow = *a.Follow == *b.Follow
	}
	sameList := a.Sort == b.Sort && a.Filter == b.Filter
	sameWindow := a.Offset == b.Offset && a.Limit == b.Limit
	return sameFollow && sameList && sameWindow
}

// run starts polling the cluster status until ctx ends.
func (f *feed) run(ctx context.Context) {
	f.tasks.Go(func() {
		failures := 0
		for ctx.Err() == nil {
			begun := time.Now()
			if f.fetchStatus(ctx) {
				failures = 0
			} else {
				failures++
			}
			f.followNodes(ctx)
			rest := f.interval
			if f.heartbeatOverdue() {
				rest = min(rest, fastInterval)
			}
			if failures > 0 {
				rest = min(maxBackoff, 250*time.Millisecond<<min(failures, 4))
			}
			sleep.OrWake(ctx, max(rest-time.Since(begun), minPollPause), f.wake)
		}
	})
}

// heartbeatOverdue reports whether a node has missed heartbeats but is not yet reported as stale.
func (f *feed) heartbeatOverdue() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.picture.Status == nil {
		return false
	}
	for _, m := range f.mu.picture.Status.Members {
		if m.Live && m.Silent != nil {
			if d := time.Duration(*m.Silent) * time.Millisecond; d > overdueAfter && d <= api.HeartbeatLate {
				return true
			}
		}
	}
	return false
}

// pollRolls polls the list of rolls and the details of the newest.
func (f *feed) pollRolls(ctx context.Context, j Journal) {
	for ctx.Err() == nil {
		f.fetchRolls(ctx, j)
		rest := rollsEvery
		p := f.snapshot(time.Now())
		isRunning := p.Roll != nil && p.Roll.Status == api.RollRunning
		// A Prober's findings may mention a roll at any time. So with a Prober, poll quickly even
		// if no roll is running, to keep the list of rolls in step with the findings.
		if isRunning || p.probed != nil {
			rest = min(rest, f.interval)
		}
		sleep.For(ctx, max(rest, minPollPause))
	}
}

func (f *feed) fetchRolls(ctx context.Context, j Journal) {
	ctx, cancel := progress.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	list, err := j.Rolls(ctx)
	if err != nil {
		return // the screen shows the age of the previous result
	}
	var newest *api.Roll
	if len(list) > 0 {
		r, err := j.Roll(ctx, list[0].ID)
		if err != nil {
			return
		}
		newest = &r
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.picture.Rolls = list
	f.mu.picture.Roll = newest
	f.mu.picture.RollsAt = time.Now()
}

// answer is one node's response to a status request.
type answer struct {
	endpoint string
	status   api.Status
	err      error
}

// fetchStatus fetches the cluster's status, and reports whether any node responded. It asks the
// endpoints in order, and also asks the next one whenever a request fails or takes longer than
// hedgeAfter. If a response comes from a node that cannot reach a quorum, it waits briefly for a
// better one before using it.
func (f *feed) fetchStatus(ctx context.Context) bool {
	endpoints, q := f.endpoints()
	ctx, cancel := progress.WithTimeout(ctx, requestTimeout+hedgeAfter*time.Duration(len(endpoints)))
	defer cancel()

	answers := make(chan answer, len(endpoints))
	begin := func(endpoint string) {
		f.tasks.Go(func() {
			call, end := progress.WithTimeout(ctx, requestTimeout)
			defer end()
			s, err := f.src.Window(call, endpoint, q)
			answers <- answer{endpoint, s, err}
		})
	}

	hedge := time.NewTimer(0)
	defer hedge.Stop()
	lastErr := context.DeadlineExceeded
	var best *answer
	var stopWaiting <-chan time.Time
	for started, ended := 0, 0; ended < len(endpoints); {
		select {
		case <-hedge.C:
			if started < len(endpoints) {
				begin(endpoints[started])
				started++
				hedge.Reset(hedgeAfter)
			}
		case a := <-answers:
			ended++
			hedge.Reset(0)
			switch {
			case a.err != nil:
				lastErr = a.err
			case a.status.HearsQuorum() && a.status.Waiting == "":
				best = &a
				ended = len(endpoints)
			case best == nil:
				best = &a
				stopWaiting = time.After(hedgeAfter)
			}
		case <-stopWaiting:
			ended = len(endpoints)
		case <-ctx.Done():
			ended = len(endpoints)
		}
	}

	if best == nil {
		f.recordFailure(lastErr)
		return false
	}
	f.recordStatus(*best)
	f.changed()
	return true
}

// endpoints returns the addresses to ask for the status, and the query to send. The metadata leader
// comes first, because only it knows when leases expire. Next is the node that responded last, and
// then the rest.
func (f *feed) endpoints() ([]string, api.TableQuery) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := &f.mu.picture
	var leader string
	var live, others []string
	if p.Status != nil {
		for _, m := range p.Status.Members {
			switch {
			case m.Lease == nil:
				others = append(others, m.Address)
			case m.Node == p.Status.MetaLeader:
				leader = m.Lease.Address
			default:
				live = append(live, m.Lease.Address)
			}
		}
	}
	var out []string
	for _, e := range slices.Concat([]string{leader, p.From}, live, f.src.Endpoints(), others) {
		if e != "" && !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out, p.Query
}

// recordFailure records that no node responded.
func (f *feed) recordFailure(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.picture.Tries++
	f.mu.picture.Err = err.Error()
}

// recordStatus stores a status, and appends its write rates and latencies to the series for the
// charts.
func (f *feed) recordStatus(a answer) {
	f.mu.Lock()
	defer f.mu.Unlock()

	p := &f.mu.picture
	s := a.status
	p.Status = &s
	p.At = time.Now()
	p.From = a.endpoint
	p.Err = ""
	p.Tries = 0
	if p.firstCluster.IsZero() {
		p.firstCluster = s.ClusterID
	}

	if s.Window == nil {
		return
	}
	if s.MetaLeader != "" && s.Window.States[api.TableNoOwner] == 0 {
		p.allOwnedAt = p.At
	}
	p.Writes = sample(p.Writes, s.Window.Writes)

	held := make(map[api.TableID]Series, len(p.Tables))
	if len(p.Tables) < seriesHeld {
		maps.Copy(held, p.Tables)
	}
	for i := range s.Tables {
		t := &s.Tables[i]
		was := p.Tables[t.ID]
		held[t.ID] = Series{Writes: sample(was.Writes, t.Writes), P99: sample(was.P99, t.P99)}
	}
	p.Tables = held
}

// sample appends a value to a series without modifying the existing values.
func sample(series []float64, v *float64) []float64 {
	if len(series) >= samples {
		series = append(make([]float64, 0, samples+60), series[len(series)-samples+1:]...)
	}
	return append(series, orNaN(v))
}

// followNodes starts and stops the per-node pollers to match the membership.
func (f *feed) followNodes(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.picture.Status == nil {
		return
	}

	members := map[string]bool{}
	for _, m := range f.mu.picture.Status.Members {
		members[m.Node] = true
		address := m.Address
		if m.Lease != nil {
			address = m.Lease.Address
		}
		x := f.mu.nodes[m.Node]
		alreadyPolled := x != nil && x.address == address
		if alreadyPolled || address == "" {
			continue
		}
		if x != nil {
			x.stop()
		}
		life, stop := context.WithCancel(ctx)
		f.mu.nodes[m.Node] = &polledNode{address: address, stop: stop}
		f.tasks.Go(func() { f.pollNode(life, m.Node, address) })
		f.tasks.Go(func() { f.followEvents(life, m.Node, address) })
	}

	for node, x := range f.mu.nodes {
		if !members[node] {
			x.stop()
			delete(f.mu.nodes, node)
		}
	}
}

// pollNode polls one node's local status until ctx ends.
func (f *feed) pollNode(ctx context.Context, node, address string) {
	for ctx.Err() == nil {
		begun := time.Now()
		call, end := progress.WithTimeout(ctx, requestTimeout)
		s, err := f.src.Brief(call, address)
		end()
		if ctx.Err() != nil {
			return
		}
		if err == nil && s.Node != node {
			err = fmt.Errorf("%s answers at its address", s.Node)
		}
		rest := f.recordLocal(node, s, err)
		sleep.For(ctx, max(rest-time.Since(begun), minPollPause))
	}
}

// recordLocal stores a node's local status and returns the delay until its next poll.
func (f *feed) recordLocal(node string, s api.LocalStatus, err error) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	x := f.mu.nodes[node]
	if x == nil {
		return f.interval
	}

	locals := maps.Clone(f.mu.picture.Locals)
	l := locals[node]
	rest := f.interval * time.Duration(1+(len(f.mu.nodes)-1)/nodesPerStep)
	f.mu.picture.localSlack = max(0, rest-DefaultInterval)

	if err != nil {
		l.Err = err.Error()
		rest = max(rest, downInterval)
	} else {
		now := time.Now()
		l = Local{Status: s, At: now}
		x.past = slices.DeleteFunc(x.past, func(c counts) bool { return c.inc != s.Incarnation || now.Sub(c.at) > 2*max(rateSpan, rest) })
		c := counts{now, s.Incarnation, s.Requests, math.NaN()}
		if s.Process != nil {
			c.cpu = s.Process.CPUSeconds
		}
		x.past = append(x.past, c)
		l.setRates(x.past)
	}

	locals[node] = l
	f.mu.picture.Locals = locals
	return rest
}

// setRates computes the node's request rates, CPU use and p99 latency over the last few seconds,
// from the counter samples in past.
func (l *Local) setRates(past []counts) {
	l.Rate = math.NaN()
	l.Refused = math.NaN()
	l.P99 = math.NaN()
	l.CPU = math.NaN()
	newest := past[len(past)-1]
	oldest := past[0]
	for _, c := range past {
		if newest.at.Sub(c.at) >= rateSpan {
			oldest = c
		}
	}
	d := newest.at.Sub(oldest.at).Seconds()
	if d <= 0 {
		return
	}
	recent := newest.req.Since(&oldest.req)
	if recent.Answered > 0 {
		l.P99 = float64(recent.Quantile(0.99)) / 1e6
	}
	l.Rate = float64(recent.Answered) / d
	l.Refused = float64(recent.RefusedSum()) / d
	l.CPU = (newest.cpu - oldest.cpu) / d
}

// followEvents streams a node's events and reconnects when the stream ends.
func (f *feed) followEvents(ctx context.Context, node, address string) {
	for ctx.Err() == nil {
		f.mu.Lock()
		x := f.mu.nodes[node]
		last := ""
		if x != nil {
			last = x.lastID
		}
		f.mu.Unlock()
		_ = f.src.Events(ctx, address, last, func(e api.Event) { f.event(node, e) }) // the loop retries
		sleep.For(ctx, max(f.interval*2, minPollPause))
	}
}

// event handles an event from a node's stream.
func (f *feed) event(node string, e api.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	x := f.mu.nodes[node]
	if x == nil {
		return
	}
	x.lastID = e.ID
	if e.Kind != api.EventHeartbeat {
		f.mu.reports = append(f.mu.reports, e)
		f.mu.unmerged = true
	}
}

// mergeEventsLocked rebuilds the picture's events from the reports of all nodes. It cannot just
// append, because reports may arrive out of order.
func (f *feed) mergeEventsLocked() {
	slices.SortStableFunc(f.mu.reports, func(a, b api.Event) int { return a.Time.Compare(b.Time) })
	f.mu.reports = f.mu.reports[max(0, len(f.mu.reports)-eventsHeld*len(f.mu.nodes)):]
	isFirst := api.FirstReports()
	all := slices.DeleteFunc(slices.Clone(f.mu.reports), func(e api.Event) bool { return !isFirst(e) })
	all = api.FoldEvents(all)
	f.mu.picture.Events = all[max(0, len(all)-eventsHeld):]
	f.mu.unmerged = false
}
