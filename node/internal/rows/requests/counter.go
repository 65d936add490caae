package requests

import (
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/rows/kv"
)

// Recent requests are counted in a ring of time slots.
const (
	recentSlot  = 5 * time.Second
	recentSlots = 12
)

// codeCut is the refusal code for a request that the node cut off.
const codeCut api.Code = "cut"

// codeAbandoned is the refusal code for a connection that its client gave up while the port was shut.
const codeAbandoned api.Code = "abandoned"

// tally counts requests.
type tally struct {
	answered uint64
	refused  map[api.Code]uint64
	longest  int64 // microseconds
	buckets  [api.RequestBuckets]uint64
}

func (c *tally) count(micros int64, refused api.Code) {
	c.answered++
	c.longest = max(c.longest, micros)
	c.buckets[api.BucketOf(micros)]++
	if refused != "" {
		if c.refused == nil {
			c.refused = map[api.Code]uint64{}
		}
		c.refused[refused]++
	}
}

func (c *tally) counts() api.RequestCounts {
	out := api.RequestCounts{Answered: c.answered, Refused: map[api.Code]uint64{}, LongestMicros: c.longest}
	maps.Copy(out.Refused, c.refused)
	for i, n := range c.buckets {
		if n > 0 {
			out.Buckets = append(out.Buckets, api.RequestBucket{Bucket: i, Count: n})
		}
	}
	return out
}

// Counter counts row requests from the client's point of view, including refusals and the wait for an owner.
type Counter struct {
	self   api.Incarnation
	file   string // carries the counts over a restart
	log    *slog.Logger
	before *api.RequestsBefore // the previous run's counts, or nil

	mu struct {
		sync.Mutex
		// backlog returns the connections that clients gave up before this run accepted them. It is nil before Load.
		backlog func() (abandoned, dropped uint64)

		total  tally
		recent [recentSlots]tally
		slot   int64 // the newest, in recentSlot since 1970
	}
}

// New returns a counter that saves its counts in dir.
func New(self api.Incarnation, dir string, log *slog.Logger) *Counter {
	return &Counter{self: self, file: filepath.Join(dir, "requests.json"), log: log}
}

// refusalCode returns the code under which an outcome counts as refused, or "".
func refusalCode(o kv.Outcome) api.Code {
	switch {
	case o.Cut:
		return codeCut
	case o.Code == "", o.Limited: // a tenant at its limit must not pause a roll
		return ""
	}
	if kind := api.KindOf(o.Code); kind.Outcome == api.OutcomeDone {
		return "" // the request itself was wrong, or its condition did not hold
	}
	return o.Code
}

// Count counts a request that ended now.
func (q *Counter) Count(o kv.Outcome) { q.count(o, time.Now()) }

func (q *Counter) count(o kv.Outcome, now time.Time) {
	micros := o.Took.Microseconds()
	refused := refusalCode(o)
	slot := now.UnixNano() / int64(recentSlot)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.rotateLocked(slot)
	q.mu.total.count(micros, refused)
	q.mu.recent[slot%recentSlots].count(micros, refused)
}

// rotateLocked advances the ring to a slot, clearing the slots that it passes.
func (q *Counter) rotateLocked(slot int64) {
	for s := max(q.mu.slot+1, slot-recentSlots+1); s <= slot; s++ {
		q.mu.recent[s%recentSlots] = tally{}
	}
	q.mu.slot = max(q.mu.slot, slot)
}

// counts returns all counts.
func (q *Counter) counts(now time.Time) (total, recent api.RequestCounts) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.rotateLocked(now.UnixNano() / int64(recentSlot))
	for i := range q.mu.recent {
		c := q.mu.recent[i].counts()
		recent.Add(&c)
	}

	total = q.mu.total.counts()
	if q.mu.backlog == nil {
		return total, recent
	}

	// The abandoned connections have no latency that the node has seen. The report estimates it from the shut port.
	abandoned, dropped := q.mu.backlog()
	total.Dropped = dropped
	if abandoned > 0 {
		total.Refused[codeAbandoned] = abandoned
		total.Answered += abandoned
	}
	return total, recent
}

// Report returns the counts of this run and of the previous one.
func (q *Counter) Report() api.RequestReport {
	out := api.RequestReport{Node: q.self.Node, Incarnation: q.self, Before: q.before}
	out.Total, out.Recent = q.counts(time.Now())
	return out
}

// RecentRefusals returns the number of refusals in the current time slot and the one before.
func (q *Counter) RecentRefusals() (refused uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.rotateLocked(time.Now().UnixNano() / int64(recentSlot))
	for slot := max(q.mu.slot-1, 0); slot <= q.mu.slot; slot++ {
		for _, n := range q.mu.recent[slot%recentSlots].refused {
			refused += n
		}
	}
	return refused
}

// savedCounts holds the counts that a run saves for the next one.
type savedCounts struct {
	Closings

	Incarnation api.Incarnation   `json:"incarnation"`
	Total       api.RequestCounts `json:"total"`
	Shut        int64             `json:"shut,omitempty"` // Unix milliseconds at which the node stopped accepting
}

// Closings counts what a node has closed in its stop or restart without counting a refusal.
type Closings struct {
	UnusedConnections int `json:"unused_connections,omitempty"`
	StalledTransfers  int `json:"stalled_transfers,omitempty"`
}

// Save writes the counts for the next run. shut is the time at which a restart in place
// stopped accepting, or zero. The counts only feed reports, so errors are just logged.
func (q *Counter) Save(shut time.Time, closings Closings) {
	total, _ := q.counts(time.Now())
	left := savedCounts{Incarnation: q.self, Total: total, Closings: closings}
	if !shut.IsZero() {
		left.Shut = shut.UnixMilli()
	}
	if err := writeCounts(vfs.Default, q.file, &left); err != nil {
		q.log.Warn("request counts not saved", "error", err)
	}
}

func writeCounts(disk vfs.FS, path string, left *savedCounts) error {
	b, err := json.Marshal(left)
	if err != nil {
		return err
	}
	return store.WriteFile(disk, path, b)
}

// readCounts returns the saved counts if they are from the directly preceding run, or nil.
func readCounts(disk vfs.FS, path string, own api.Incarnation, now time.Time) (*api.RequestsBefore, error) {
	f, err := disk.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	var left savedCounts
	if err := json.Unmarshal(b, &left); err != nil {
		return nil, err
	}
	if left.Incarnation.Node != own.Node || left.Incarnation.Start+1 != own.Start {
		return nil, nil // a run in between saved nothing
	}
	out := &api.RequestsBefore{
		Incarnation:       left.Incarnation,
		Total:             left.Total,
		UnusedConnections: left.UnusedConnections,
		StalledTransfers:  left.StalledTransfers,
	}
	if left.Shut > 0 {
		out.ShutMillis = max(now.UnixMilli()-left.Shut, 1)
	}
	return out, nil
}

// Load reads the previous run's counts. It is called once the node listens. The function backlog returns the
// connections that clients have given up between the two runs. The abandoned ones count as refused requests of this one.
func (q *Counter) Load(backlog func() (abandoned, dropped uint64)) {
	q.mu.Lock()
	q.mu.backlog = backlog
	q.mu.Unlock()

	before, err := readCounts(vfs.Default, q.file, q.self, time.Now())
	if err != nil {
		q.log.Warn("request counts of the previous run are unreadable", "error", err)
	}
	q.before = before
}
