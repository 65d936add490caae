package traffic

import (
	"log/slog"
	"maps"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/rows/watch"
	"tidal/node/internal/sys/recent"
)

const (
	// MaxPairs is the number of pairs of a client and a table that a node tells apart.
	MaxPairs = 1000
	// candidates is the number of pairs among which the quietest makes room for a new one.
	candidates = 16
	// slot is half of the longest time that a rate covers.
	slot = 5 * time.Second
	// warnEvery is the interval of the log lines about one pair's refusals.
	warnEvery = time.Minute
)

// Options configure a Table.
type Options struct {
	Node string
	Slow time.Duration // from which a request is logged
	Log  *slog.Logger
}

// Table holds the figures. It is safe for concurrent use. A nil Table counts nothing.
type Table struct {
	slow slowLog

	mu    sync.Mutex
	pairs map[pair]*figures
	rest  figures // of the pairs that have made room
}

type pair struct{ client, table string }

// figures are those of one pair. The lock of the Table guards them.
type figures struct {
	window  recent.Window[tally]
	refused map[api.Code]uint64
	address string
	last    time.Time
	warned  time.Time

	active    int       // requests in progress
	settledAt time.Time // up to which they are counted in tally.busy
	merged    bool      // Table.rest has taken the figures over
}

// tally counts the requests of one slot of time.
type tally struct {
	requests, writes int64
	received, sent   int64
	busy             time.Duration
	latencies        recent.Histogram
	refused          map[api.Code]uint64
}

// New returns an empty table.
func New(o Options) *Table {
	return &Table{slow: slowLog{o: o}, pairs: map[pair]*figures{}}
}

// settle brings the figures up to a time, and returns the period of their window.
func (f *figures) settle(now time.Time) time.Duration {
	period := f.window.Advance(now, slot)
	if elapsed := min(now.Sub(f.settledAt), period); elapsed > 0 {
		inSlot := min(elapsed, period-slot)
		f.window.Current.busy += time.Duration(f.active) * inSlot
		f.window.Previous.busy += time.Duration(f.active) * (elapsed - inSlot)
		f.settledAt = now
	}
	return period
}

// figuresLocked returns the figures of a pair, for which it may have to make room.
func (t *Table) figuresLocked(of pair, now time.Time) *figures {
	f := t.pairs[of]
	if f != nil {
		return f
	}
	if len(t.pairs) >= MaxPairs {
		t.mergeQuietestLocked(now)
	}
	f = &figures{}
	t.pairs[of] = f
	return f
}

// mergeQuietestLocked moves a quiet pair to the rest. It looks at a few, which a map yields from a random start.
func (t *Table) mergeQuietestLocked(now time.Time) {
	var name pair
	var quietest *figures
	seen := 0
	for of, f := range t.pairs {
		f.settle(now)
		if quietest == nil || f.quieterThan(quietest) {
			name = of
			quietest = f
		}
		seen++
		if seen == candidates {
			break
		}
	}
	delete(t.pairs, name)
	t.rest.settle(now)
	t.rest.window.Current.add(&quietest.window.Current)
	t.rest.window.Previous.add(&quietest.window.Previous)
	t.rest.refused = addCounts(t.rest.refused, quietest.refused)
	t.rest.active += quietest.active
	t.rest.last = now
	*quietest = figures{merged: true}
}

func (f *figures) quieterThan(other *figures) bool {
	weight := func(of *figures) time.Duration {
		const leastCost = 100 * time.Microsecond // a refusal takes hardly any time
		current := &of.window.Current
		previous := &of.window.Previous
		return current.busy + previous.busy + time.Duration(current.requests+previous.requests+int64(of.active))*leastCost
	}
	if weight(f) != weight(other) {
		return weight(f) < weight(other)
	}
	return f.last.Before(other.last)
}

func (c *tally) add(other *tally) {
	c.requests += other.requests
	c.writes += other.writes
	c.received += other.received
	c.sent += other.sent
	c.busy += other.busy
	c.latencies.Merge(&other.latencies)
	c.refused = addCounts(c.refused, other.refused)
}

func addCounts(sum, more map[api.Code]uint64) map[api.Code]uint64 {
	if sum == nil {
		return maps.Clone(more)
	}
	for code, count := range more {
		sum[code] += count
	}
	return sum
}

// Report returns the traffic with the given watches. Unless client is "", it has only that client's.
func (t *Table) Report(watches []watch.ClientLoad, client string) api.Traffic {
	rows := t.rows(client)
	for _, w := range watches {
		of := pair{w.Client, w.Table}
		if client != "" && w.Client != client {
			continue
		}
		if _, known := rows[of]; !known && len(rows) >= 2*MaxPairs {
			of = pair{}
		}
		row := rows[of]
		row.Watches += w.Watches
		row.WatchesBehind += w.Behind
		row.Load += float64(w.Behind)
		row.WatchLag = max(row.WatchLag, w.Lag)
		rows[of] = row
	}
	out := api.Traffic{Clients: make([]api.ClientTraffic, 0, len(rows)), Slow: t.slow.latest(client)}
	for of, row := range rows {
		row.Client = of.client
		row.Table = of.table
		out.Clients = append(out.Clients, row)
	}
	_ = out.Sort("-load") // the column exists
	return out
}

// rows takes the lock for one pair at a time, so that a report does not hold requests up.
func (t *Table) rows(client string) map[pair]api.ClientTraffic {
	t.mu.Lock()
	all := maps.Clone(t.pairs)
	if !t.rest.last.IsZero() {
		all[pair{}] = &t.rest
	}
	t.mu.Unlock()
	rows := make(map[pair]api.ClientTraffic, len(all))
	for of, f := range all {
		if client != "" && of.client != client {
			continue
		}
		if row, ok := t.row(f); ok {
			rows[of] = row
		}
	}
	return rows
}

func (t *Table) row(f *figures) (_ api.ClientTraffic, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	seconds := f.settle(time.Now()).Seconds()
	var sum tally
	sum.add(&f.window.Current)
	sum.add(&f.window.Previous)
	row := api.ClientTraffic{
		Address: f.address, Last: f.last.UTC(), Refused: maps.Clone(f.refused), Recent: sum.latencies.Counts(),
		Load: sum.busy.Seconds() / seconds, Requests: float64(sum.requests) / seconds, Writes: float64(sum.writes) / seconds,
		Received: float64(sum.received) / seconds, Sent: float64(sum.sent) / seconds,
	}
	row.Recent.Refused = sum.refused
	return row, !f.merged
}

// SlowRequests returns the number of slow requests since the start, also of those that were not logged.
func (t *Table) SlowRequests() uint64 { return t.slow.count.Load() }
