package tui

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"tidal/node/api"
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
	cols := tableColumns()

	// The output for scripts keeps the documented titles of these columns.
	plainTitles := map[string]string{"place": "PREFERS", "frontier": "COMMITTED"}
	for i := range cols {
		cols[i].title = cmp.Or(plainTitles[cols[i].id], cols[i].title)
	}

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
