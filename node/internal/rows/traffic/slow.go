package traffic

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/recent"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/clip"
)

const (
	slowKept    = 100 // requests that a node shows
	shownKey    = 64  // bytes of a key
	shownStages = 4
	leastShare  = 50 // a stage is shown if it took one part in so many

	// In one slot of time, so many requests are logged: of one client, and of all. A flood thus leaves room for its victims.
	clientLines = 5
	slotLines   = 20
)

// slowLog logs slow requests, and keeps the latest.
type slowLog struct {
	o     Options
	count atomic.Uint64

	mu      sync.Mutex
	kept    []api.SlowRequest // the oldest first
	logged  recent.Window[[]string]
	omitted int // since the last line
}

// add completes a request from its trace, and logs it unless there are too many.
func (l *slowLog) add(r *api.SlowRequest, facts *trace.Facts) {
	l.count.Add(1)
	r.Node = l.o.Node
	r.Owner = facts.Owner
	r.Rows = facts.Rows
	r.Table = strings.Clone(r.Table)
	r.Key = clip.Key(facts.Key, shownKey)
	if facts.Op != 0 {
		r.Op = facts.Op.String()
	}
	r.Stages = stagesOf(&facts.Times, r.Micros)
	omitted, kept := l.keep(r)
	if !kept {
		return
	}
	// The line lacks the key, because a key may be a secret, and logs have more readers than tables.
	l.o.Log.Warn("slow request",
		"client", r.Client, "address", r.Address, "table", r.Table, "operation", r.Op,
		"duration", (time.Duration(r.Micros) * time.Microsecond).Round(time.Millisecond), "stages", r.Waits(), "owner", r.Owner,
		"rows_visited", r.Rows, "received_bytes", r.Received, "sent_bytes", r.Sent, "code", string(r.Code), "omitted_before", omitted)
}

func stagesOf(times *trace.Times, totalMicros int64) (stages []api.Stage) {
	for stage, d := range times {
		if d.Microseconds() >= totalMicros/leastShare {
			stages = append(stages, api.Stage{Name: trace.Stage(stage).String(), Micros: d.Microseconds()})
		}
	}
	slices.SortStableFunc(stages, func(a, b api.Stage) int { return cmp.Compare(b.Micros, a.Micros) })
	return stages[:min(len(stages), shownStages)]
}

// keep reports whether a request gets a line, and how many have got none since the last line.
func (l *slowLog) keep(r *api.SlowRequest) (omitted int, kept bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.logged.Advance(time.Now(), slot)
	own := 0
	for _, client := range l.logged.Current {
		if client == r.Client {
			own++
		}
	}
	if own == clientLines || len(l.logged.Current) == slotLines {
		l.omitted++
		return 0, false
	}
	l.logged.Current = append(l.logged.Current, r.Client)
	l.kept = append(l.kept[max(len(l.kept)+1-slowKept, 0):], *r)
	omitted = l.omitted
	l.omitted = 0
	return omitted, true
}

// latest returns the kept requests, the newest first. Unless client is "", it returns only that client's.
func (l *slowLog) latest(client string) []api.SlowRequest {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := []api.SlowRequest{}
	for _, r := range slices.Backward(l.kept) {
		if client == "" || r.Client == client {
			out = append(out, r)
		}
	}
	return out
}
