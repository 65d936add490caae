package tui

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/escape"
	"tidal/node/kit/plural"
)

// locksShown is the number of locks that the view of a table lists.
const locksShown = 10

// activityColumns returns the columns that apply only to tables with history. They are shown after
// the tableColumns.
func activityColumns() []column {
	return []column{
		{id: "revision", title: "REVISION", width: 11, right: true, rank: 1},
		{id: "watches", title: "WATCHES", width: 7, right: true, rank: 1},
		{id: "behind", title: "BEHIND", width: 6, right: true, rank: 1},
		{id: "leases", title: "LEASES", width: 6, right: true, rank: 1},
		{id: "locks", title: "LOCKS", width: 5, right: true, rank: 1},
		{id: "waiters", title: "WAITERS", width: 7, right: true, rank: 1},
	}
}

func activityCells(a *api.TableActivity, st style) []cell {
	if a == nil {
		return slices.Repeat([]cell{{none, faint}}, len(activityColumns()))
	}
	revision := cell{strconv.FormatInt(a.Revision, 10), st}
	switch {
	case a.Closed:
		revision = cell{"closed", moving}
	case len(revision.text) > activityColumns()[0].width:
		revision.text = amount(float64(a.Revision))
	}
	number := func(n int64) cell { return cell{amount(float64(n)), st} }
	behind := number(a.WatchLag)
	if a.WatchLag >= 1000 {
		behind.style = moving
	}
	return []cell{revision, number(a.Watches), behind, number(a.Leases), number(a.Locks), number(a.Waiters)}
}

// shownTableColumns returns the columns of the list of tables. No screen has room for all of them,
// so the activity columns appear only if the user asks for them or sorts by one. They then take
// priority over the other columns.
func (vs *viewState) shownTableColumns() []column {
	cols := forPerson(tableColumns())
	sorted := slices.ContainsFunc(activityColumns(), func(c column) bool { return c.id == strings.TrimPrefix(vs.tables.sort, "-") })
	if !vs.showActivity && !sorted {
		return cols
	}
	for i := range cols {
		cols[i].rank += 2
	}
	return append(cols, activityColumns()...)
}

// activityLines renders a history table's retention, revision, watches, leases and locks.
func activityLines(t *api.Table) (out []line) {
	if t.History != "" {
		out = append(out, fact("history", plain, "%s", escape.Controls(string(t.History))))
	}
	a := t.Activity
	switch {
	case a == nil:
		return out
	case a.Closed:
		return append(out, fact("revision", moving, "closed for an import or a restore"))
	}
	watches := fact("watches", plain, "%d", a.Watches)
	if a.Watches > 0 {
		watches.add(plain, ", the slowest %d behind", a.WatchLag)
	}
	return append(out,
		fact("revision", plain, "%d, keeps %s", a.Revision, amount(float64(a.Revision-a.Compacted))), watches,
		fact("leases", plain, "%d", a.Leases), fact("locks", plain, "%d held, %d waiting", a.Locks, a.Waiters))
}

// lockLines renders the held locks of the table that is open, those with the most waiters first.
func (rd renderer) lockLines(w int) []line {
	c := rd.content()
	if c.err != nil {
		return append([]line{{}}, errorLines(c.err, w)...)
	}
	if len(c.locks) == 0 {
		return nil
	}

	locks := slices.SortedStableFunc(slices.Values(c.locks), func(a, b api.Lock) int { return b.Waiters - a.Waiters })
	cols := []column{
		{title: "LOCK", width: 24}, {title: "WAITERS", width: 7, right: true}, {title: "TOKEN", width: 11, right: true, rank: 2}, {title: "HOLDER", width: 26, rank: 1},
	}
	chosen, widths := chooseColumns(cols, w, 12)
	out := []line{{}, rd.th.heading(cols, chosen, widths, "")}

	for _, l := range locks[:min(len(locks), locksShown)] {
		holder := "lease " + l.Holder.Lease.String()
		if len(l.Holder.Value) > 0 {
			holder = excerpt(string(l.Holder.Value), w)
		}
		if l.Holder.Key != "" && !l.Holder.Contends(l.Name) {
			holder = "blocked by " + excerpt(l.Holder.Key, w)
		}
		cells := []cell{{excerpt(l.Name, w), strong}, {strconv.Itoa(l.Waiters), plain}, {strconv.FormatUint(l.Holder.Created.Index, 10), plain}, {holder, plain}}
		out = append(out, rd.th.row(cols, cells, chosen, widths, false))
	}

	if rest := len(locks) - locksShown; rest > 0 {
		out = append(out, fact("", faint, "and %s", plural.Count(rest, "more lock")))
	}
	return out
}

// A disk sync or a network round trip counts as slow if it takes this many seconds.
const (
	slowSync      = 0.1
	slowRoundTrip = 0.1
)

// doublingsShown is the number of buckets in a latency histogram. Their bounds double, from 128 µs
// to about 2 s.
const doublingsShown = 16

// syncP99 returns the 99th percentile of a node's disk syncs in seconds, or NaN if it is unknown.
func syncP99(s *api.LocalStatus) float64 {
	if s.Syncs == nil {
		return math.NaN()
	}
	return float64(s.Syncs.P99Micros) / 1e6
}

// roundTripP99 returns the p99 of a node's round trips to its slowest peer in seconds, or NaN.
func roundTripP99(s *api.LocalStatus) float64 {
	if len(s.RoundTrips) == 0 {
		return math.NaN()
	}
	var slowest int64
	for _, l := range s.RoundTrips {
		slowest = max(slowest, l.P99Micros)
	}
	return float64(slowest) / 1e6
}

// latencyCell renders a latency, and highlights it if it reaches the threshold slow.
func latencyCell(seconds, slow float64, st style) cell {
	if seconds >= slow {
		st = moving
	}
	return cell{secondsText(seconds), st}
}

// barHeights returns the heights of a histogram's bars, with NaN for an empty bucket. The last bar
// includes all slower samples. The scale is logarithmic, which keeps the rare slow samples visible.
func barHeights(doublings []uint64) []float64 {
	var counts [doublingsShown]uint64
	for i, count := range doublings {
		counts[min(i, doublingsShown-1)] += count
	}
	heights := slices.Repeat([]float64{math.NaN()}, doublingsShown)
	for i, count := range counts {
		if count > 0 {
			heights[i] = math.Log1p(float64(count))
		}
	}
	return heights
}

// latencyLines renders the histograms of a node's syncs and round trips.
func (rd renderer) latencyLines(s *api.LocalStatus, st style) []line {
	if s.Syncs == nil && len(s.RoundTrips) == 0 {
		return nil
	}
	out := []line{{}, heading("disk and network, in the last minute"), fact("", faint, "  P50    P99    MAX  0.1ms to 2s")}
	add := func(name string, l *api.Latency) {
		text := func(micros int64) string { return fit(secondsText(float64(micros)/1e6), 5, true, "") }
		row := fact(name, st, "%s  %s  %s  ", text(l.P50Micros), text(l.P99Micros), text(l.LongestMicros))
		row.add(good, "%s", bars(barHeights(l.Doublings), doublingsShown, rd.th.bars()))
		out = append(out, row)
	}
	if s.Syncs != nil {
		add("disk sync", s.Syncs)
	}
	for _, peer := range slices.Sorted(maps.Keys(s.RoundTrips)) {
		add("to "+escape.Controls(peer), new(s.RoundTrips[peer]))
	}
	return out
}

// nearLimit is the fraction of the size limit at which a table is highlighted. The alert rule uses
// the same threshold.
const nearLimit = 0.9

// limitCell renders a table's size as a percentage of its limit.
func limitCell(t *api.Table, st style) cell {
	if t.InForce.Size == 0 || t.Usage == nil || t.Usage.Used == nil {
		return cell{none, st}
	}
	if t.Usage.Full {
		return cell{"full", bad}
	}
	share := float64(*t.Usage.Used) / float64(t.InForce.Size)
	if share >= nearLimit {
		st = moving
	}
	return cell{percentText(100 * share), st}
}

// limitLines renders the limits that hold for a table.
func limitLines(t *api.Table) (out []line) {
	l := t.InForce
	if l.Size > 0 {
		used := limitCell(t, plain)
		out = append(out, fact("size limit", used.style, "%s: %s", bytesize.Compact(float64(l.Size)), used.text))
	}
	if l.Writes > 0 {
		out = append(out, fact("write limit", plain, "%s/s", amount(float64(l.Writes))))
	}
	if l.Reads > 0 {
		out = append(out, fact("read limit", plain, "%s/s", amount(float64(l.Reads))))
	}
	if l.Keep > 0 && t.History != "" {
		out = append(out, fact("keep", plain, "compacted revisions for %s", api.HistoryOf(time.Duration(l.Keep)*time.Second)))
	}
	if l.TxnOps > 0 || l.RequestBytes > 0 {
		out = append(out, fact("limits", plain, "%d operations and %.3g MiB in a transaction",
			cmp.Or(l.TxnOps, api.DefaultTxnOps), float64(cmp.Or(l.RequestBytes, api.DefaultRequestBytes))/(1<<20)))
	}
	return out
}
