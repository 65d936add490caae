package owner

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/kit/bytesize"
)

const (
	sizesEvery  = 900 * time.Millisecond // least time between two estimates of the sizes
	sizesShare  = 20                     // Estimating sizes may use at most 1/20 of a core.
	settledSize = 64 << 10               // bytes up to which a table without new entries is not estimated again
	namedTables = 3                      // in the message of a full disk
)

// sizeMeter schedules the estimates. The goroutine that has set busy owns due.
type sizeMeter struct {
	busy atomic.Bool
	due  time.Time
}

// diskSize is an estimate of a replica's size on disk, with its history.
type diskSize struct {
	bytes   int64
	applied uint64 // index at that time
}

// estimateSizes renews the sizes of the local replicas, unless that is running or they are recent.
func (t *Tables) estimateSizes(now time.Time) {
	m := &t.meter.sizes
	if !m.busy.CompareAndSwap(false, true) {
		return
	}
	defer m.busy.Store(false)
	if now.Before(m.due) {
		return
	}
	begun := time.Now()
	for _, r := range t.ordered() {
		last := r.usage.size.Load()
		applied := r.gauge.Applied.Load()
		if last != nil && last.applied == applied && last.bytes <= settledSize {
			continue
		}
		bytes, err := t.o.DB.StateBytes(uint64(r.info.ID))
		if err == nil { // the store reports its own failures
			r.usage.size.Store(&diskSize{bytes, applied})
		}
	}
	m.due = now.Add(max(sizesEvery, sizesShare*time.Since(begun)))
}

// tableSize is a table in the message of a full disk.
type tableSize struct {
	name    string
	bytes   int64
	replica *replica
}

// Largest names the largest tables with a replica here, and the way to free their space. It leaves out those that fail
// visible, unless that is nil. Both results are empty if no table is left.
func (t *Tables) Largest(visible func(table string) bool) (tables, remedy string) {
	t.estimateSizes(time.Now())
	var largest []tableSize
	for _, r := range t.ordered() {
		size := r.usage.size.Load()
		small := size == nil || (len(largest) == namedTables && size.bytes <= largest[namedTables-1].bytes)
		if small || (visible != nil && !visible(r.info.Name)) {
			continue
		}
		largest = append(largest, tableSize{r.info.Name, size.bytes, r})
		slices.SortStableFunc(largest, func(a, b tableSize) int { return cmp.Compare(b.bytes, a.bytes) })
		largest = largest[:min(len(largest), namedTables)]
	}
	if len(largest) == 0 {
		return "", ""
	}
	names := make([]string, len(largest))
	for i, x := range largest {
		names[i] = x.name + " (" + bytesize.Text(x.bytes) + ")"
	}
	remedy = "delete rows"
	i := slices.IndexFunc(largest, func(x tableSize) bool { return x.replica.history() != nil })
	if i >= 0 {
		remedy = "delete rows and free the history with " + t.compactHint(largest[i].replica)
	}
	return strings.Join(names, ", "), remedy + ", drop a table, enlarge the disks or add nodes"
}

// explainFull adds the largest tables that a client may know of to the refusal of a full disk.
func (t *Tables) explainFull(client api.Principal, err error) error {
	if api.CodeOf(err) != api.CodeDiskFull || t.o.Space.Visible == nil {
		return err
	}
	tables, remedy := t.Largest(t.o.Space.Visible(client))
	if tables == "" {
		return err
	}
	explained := *api.AsError(err)
	explained.Message += "; the largest tables on node " + t.o.Node + ": " + tables
	explained.Hint = remedy + "; `tidal status` names the full disks"
	return &explained
}
