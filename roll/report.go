package roll

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/roll/canary"
)

// sampleEvery is the interval at which the nodes' request counts are read during a roll. A graceful
// restart between two readings loses nothing, because the node passes its final counts to its next
// incarnation.
const sampleEvery = time.Second

// Event is a progress message of a roll.
type Event struct {
	Event string    `json:"event"` // "state", "wait" or "note"
	Roll  uint64    `json:"roll"`
	Time  time.Time `json:"time"`
	Node  string    `json:"node,omitempty"`
	State State     `json:"state,omitempty"`
	Note  string    `json:"note,omitempty"`
}

// Report is the summary of client requests during a roll, as the nodes counted them.
type Report struct {
	Event     string              `json:"event"` // always "report"
	Roll      uint64              `json:"roll"`
	Status    string              `json:"status"`
	Why       string              `json:"why,omitempty"`
	Requests  uint64              `json:"requests"`
	Refused   uint64              `json:"refused"`
	ByReason  map[api.Code]uint64 `json:"refused_by,omitempty"`
	LongestMS float64             `json:"longest_ms"` // maximum over the nodes
	P99Before float64             `json:"p99_before_ms"`
	P99During float64             `json:"p99_during_ms"`
	Nodes     []NodeReport        `json:"nodes"`
	Kind      string              `json:"kind,omitempty"` // KindGeneric, or empty for a tidal cluster
	// Dropped is api.RequestCounts.Dropped for all nodes. Refused does not include those connections.
	Dropped uint64 `json:"dropped_connections,omitempty"`
	// Canary holds the canary's results, if there was one. Its failures are included in Refused.
	Canary *canary.Report `json:"canary,omitempty"`
	// Route holds the results of Canary.Route, if there was one. Refused does not include its failures.
	Route *canary.Report `json:"route,omitempty"`
	// Epoch is the epoch of the run that wrote the report. The figures include all earlier runs.
	Epoch uint64 `json:"epoch,omitempty"`
	// Unknown holds an explanation if the effect on clients was not measured. Refused is then
	// meaningless.
	Unknown string `json:"unknown,omitempty"`
	// Caveats say what the counts cannot show, for example because no client sent a request.
	Caveats []string `json:"caveats,omitempty"`
	// Failed is set if a problem has paused the roll. It is not set for a pause that the operator
	// asked for, directly or with Options.PauseAfter.
	Failed bool `json:"failed,omitempty"`
	// Hint says how to go on with a paused roll, for an operator who has not seen the output of its last run.
	Hint string `json:"hint,omitempty"`
	// FailedNode is the node that made the roll fail, if that happened after the node's restart.
	FailedNode string `json:"failed_node,omitempty"`
	// PausedForLostWrites is set if the roll has paused because the cluster has lost writes of the canary.
	PausedForLostWrites bool `json:"paused_for_lost_writes,omitempty"`
	// GoesBack is set for a finished rollback, and for a roll that was aborted so that a rollback
	// could begin. When a roll ends without it, the nodes install the binaries that they are
	// running on trial.
	GoesBack bool `json:"goes_back,omitempty"`
	// NotRestarted lists the nodes that Options.If has left running.
	NotRestarted []string `json:"not_restarted,omitempty"`
	// Outcomes says what has happened to each finished node. Only a roll that reboots machines has it.
	Outcomes []Outcome `json:"outcomes,omitempty"`
	// Outdated lists the nodes that are outdated although the roll is done.
	Outdated []OutdatedNode `json:"outdated,omitempty"`
	// NotCompared says which facts of which nodes could not be compared before the stop and after the return, and why.
	NotCompared []string `json:"not_compared,omitempty"`
	// AcceptedLosses names what nodes have lost with the consent of Runner.AcceptLoss.
	AcceptedLosses []string `json:"accepted_losses,omitempty"`
}

// noteUnmeasured notes in the report that clients were not measured, if the cluster is generic and
// had no canary.
func (r *Report) noteUnmeasured() {
	if !traitsOf(r.Kind).countsRequests && r.Canary == nil {
		r.Unknown = "clients were not measured: there was no canary, so requests may have failed"
	}
}

// NodeReport is the summary of client requests at one node.
type NodeReport struct {
	Node     string              `json:"node"`
	Requests uint64              `json:"requests"`
	Refused  uint64              `json:"refused"`
	ByReason map[api.Code]uint64 `json:"refused_by,omitempty"`
	// LongestMS is the duration of the slowest request, or ShutMS if that is longer.
	LongestMS float64 `json:"longest_ms"`
	ShutMS    int64   `json:"shut_ms,omitempty"` // how long a restart kept new connections waiting
	P99Before float64 `json:"p99_before_ms"`
	P99During float64 `json:"p99_during_ms"`
	// Unknown describes the requests that are missing from the figures.
	Unknown string `json:"unknown,omitempty"`
	// Warning lists the client timeouts that the wait of ShutMS has exceeded.
	Warning string `json:"warning,omitempty"`
	// UnusedConnections is the number of connections that the node closed before they had sent a
	// request.
	UnusedConnections int `json:"unused_connections,omitempty"`
	// StalledTransfers is the number of transfers that the node cut because they had stopped moving.
	StalledTransfers int `json:"stalled_transfers,omitempty"`
}

// requestCounter sums the nodes' request counts during a roll.
type requestCounter struct {
	cluster System
	nodes   []string
	emit    func(Event)

	mu struct {
		sync.Mutex
		byNode map[string]*readings
	}
}

// neverAnswered is the value of NodeReport.Unknown for a node whose counts could never be read.
const neverAnswered = "everything: it never answered"

// readings holds the readings of one node's counts.
type readings struct {
	seen        bool
	lastFailed  bool              // the last reading failed
	at          time.Time         // time of the last successful reading, or of the start
	firstFailed bool              // the first reading failed
	last        api.RequestReport // the newest reading
	before      api.RequestCounts
	during      api.RequestCounts
	shut        int64
	backlog     backlog
	unknown     string

	unusedConnections int
	stalledTransfers  int
}

// begin takes the baseline readings.
func (c *requestCounter) begin(ctx context.Context) {
	c.mu.Lock()
	c.mu.byNode = map[string]*readings{}
	for _, id := range c.nodes {
		c.mu.byNode[id] = &readings{at: time.Now()}
	}
	c.mu.Unlock()
	c.sample(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, x := range c.mu.byNode {
		x.firstFailed = !x.seen
	}
}

// run reads the counts until ctx ends.
func (c *requestCounter) run(ctx context.Context) {
	t := time.NewTicker(sampleEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			c.sample(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// sample reads the counts of all nodes that answer.
func (c *requestCounter) sample(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var g errgroup.Group
	for _, id := range c.nodes {
		g.Go(func() error {
			shut := c.sampleNode(ctx, id)
			if warning := shutWarning(shut); warning != "" {
				c.emit(Event{Event: "note", Node: id, Note: "warning: " + warning})
			}
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
}

// sampleNode reads the counts of a node, and returns the time for which its port was shut since the
// last reading.
func (c *requestCounter) sampleNode(ctx context.Context, id string) time.Duration {
	asked := time.Now()
	now, err := c.cluster.Requests(ctx, id)
	c.mu.Lock()
	defer c.mu.Unlock()
	x := c.mu.byNode[id]
	if err != nil {
		x.lastFailed = true
		return 0
	}
	return x.read(asked, &now)
}

// read adds a new reading. The parameter asked is the time at which the reading was requested. The
// result is the time for which the node's port was shut since the previous reading. If all earlier
// readings have failed, it notes in x.unknown that the node's requests up to now are missing.
func (x *readings) read(asked time.Time, now *api.RequestReport) time.Duration {
	if x.firstFailed && !x.seen {
		x.unknown = fmt.Sprintf("requests from %s to %s: it did not answer", stamp(x.at), stamp(time.Now()))
	}
	shut := x.addReading(now)
	x.backlog.read(answeredAt{time.Now(), x.during.Answered}, shut)
	x.lastFailed = false
	x.at = asked
	return shut
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// addReading adds a reading, and returns the time for which the port was shut since the last one.
func (x *readings) addReading(now *api.RequestReport) (shut time.Duration) {
	if now.Incarnation == x.last.Incarnation && now.Total.Answered < x.last.Total.Answered {
		return 0 // a stale reading
	}
	switch {
	case !x.seen:
		x.seen = true
		// The node's requests of the last minute serve as the baseline. If the first reading has
		// failed, that minute overlaps the roll, so the node gets no baseline.
		if !x.firstFailed {
			x.before = now.Recent
		}
	case now.Incarnation == x.last.Incarnation:
		d := now.Total.Since(&x.last.Total)
		x.during.Add(&d)
	case now.Incarnation.Compare(x.last.Incarnation) < 0:
		return 0
	default:
		if b := now.Before; b != nil && b.Incarnation == x.last.Incarnation {
			d := b.Total.Since(&x.last.Total)
			x.during.Add(&d)
			x.shut = max(x.shut, b.ShutMillis)
			x.unusedConnections += b.UnusedConnections
			x.stalledTransfers += b.StalledTransfers
			shut = time.Duration(b.ShutMillis) * time.Millisecond
		} else {
			x.unknown = joinGaps(x.unknown, fmt.Sprintf("the last requests of %s: it did not stop gracefully", x.last.Incarnation))
		}
		x.during.Add(&now.Total)
	}
	x.last = *now
	return shut
}

// gaps describes which of the node's requests are missing from the counts. It returns "" if none are.
func (x *readings) gaps() string {
	switch {
	case !x.seen:
		return neverAnswered
	case x.lastFailed:
		return joinGaps(x.unknown, fmt.Sprintf("requests of %s since %s: it does not answer", x.last.Incarnation, stamp(x.at)))
	}
	return x.unknown
}

// maxUnknown limits the length of NodeReport.Unknown, in bytes, because a report has a size limit.
const maxUnknown = 512

// joinGaps joins two descriptions of requests that are missing from a report. It leaves out the
// second if the first already contains it.
func joinGaps(was, more string) string {
	switch {
	case was == "" || more == "":
		return was + more
	case strings.Contains(was, more):
		return was
	}
	return clip.Fit(was+"; "+more, maxUnknown)
}

func (c *requestCounter) refused() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	var n uint64
	for _, x := range c.mu.byNode {
		n += x.during.RefusedSum()
	}
	return n
}

func millis(micros int64) float64 { return float64(micros/10) / 100 }

// report returns the counts so far.
func (c *requestCounter) report(roll uint64, p *Plan) *Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := &Report{Event: "report", Roll: roll, Nodes: []NodeReport{}}
	var before, during api.RequestCounts
	for _, id := range slices.Sorted(slices.Values(p.Expected())) {
		x := c.mu.byNode[id]
		seen := x.backlog.waits()
		seen.Add(&x.during)
		n := NodeReport{
			Node:      id,
			Requests:  x.during.Answered,
			Refused:   x.during.RefusedSum(),
			ByReason:  x.during.Refused,
			LongestMS: max(millis(x.during.LongestMicros), float64(x.shut)),
			ShutMS:    x.shut,
			Unknown:   x.gaps(),
			P99Before: millis(x.before.Quantile(.99)),
			P99During: millis(seen.Quantile(.99)),

			UnusedConnections: x.unusedConnections,
			StalledTransfers:  x.stalledTransfers,
		}
		out.Nodes = append(out.Nodes, n)
		out.LongestMS = max(out.LongestMS, n.LongestMS)
		before.Add(&x.before)
		during.Add(&seen)
	}
	out.Requests = during.Answered
	out.Refused = during.RefusedSum()
	out.ByReason = during.Refused
	out.Dropped = during.Dropped
	out.P99Before = millis(before.Quantile(.99))
	out.P99During = millis(during.Quantile(.99))
	return out
}
