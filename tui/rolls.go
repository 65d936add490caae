package tui

import (
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
)

func rollKey(r *api.Roll) string { return strconv.FormatUint(r.ID, 10) }

// rollKey returns the id of the roll at index i, or "".
func (vs *viewState) rollKey(i int) string {
	if i < 0 || i >= len(vs.p.Rolls) {
		return ""
	}
	return rollKey(&vs.p.Rolls[i])
}

func rollColumns() []column {
	return []column{
		{title: "ROLL", width: 6},
		{title: "STATUS", width: 9, rank: 0},
		{title: "BEGAN", width: 20, rank: 1},
		{title: "FOR", width: 5, right: true, rank: 2},
		{title: "WHY", width: 40, rank: 3},
		{title: "BY", width: 24, rank: 4},
	}
}

func rollStyle(s api.RollStatus) style {
	switch s {
	case api.RollRunning:
		return moving
	case api.RollPaused:
		return draining
	case api.RollDone:
		return good
	case api.RollAborted:
		return bad
	}
	return plain
}

// rollList renders the rolls, the newest first, followed by the newest roll's progress per node.
func (rd renderer) rollList(w, h int) []string {
	cols := rollColumns()
	chosen, widths := chooseColumns(cols, w, 6)
	out := []string{rd.th.draw(rd.th.heading(cols, chosen, widths, ""), w, false)}
	switch {
	case rd.p.RollsAt.IsZero():
		return append(out, rd.empty(w, "not known yet"))
	case len(rd.p.Rolls) == 0:
		return append(out, rd.empty(w, "nothing has been rolled yet: tidal roll"))
	}

	nodes := rd.rollDetail(w)
	room := max(h-1-len(nodes), min(h-1, 1))
	from := max(0, min(rd.rolls.top, rd.rolls.index), rd.rolls.index-room+1)
	for i := from; i < min(len(rd.p.Rolls), from+room); i++ {
		r := &rd.p.Rolls[i]
		last := r.Changed
		if r.Status == api.RollRunning {
			last = rd.p.Now
		}
		cells := []cell{
			{rollKey(r), strong},
			{escape.Controls(string(r.Status)), rollStyle(r.Status)},
			{rd.p.clock(r.Began, time.DateTime), plain},
			{duration.Compact(last.Sub(r.Began)), plain},
			{orNone(escape.Controls(r.Why)), plain},
			{escape.Controls(r.By), faint},
		}
		out = append(out, rd.th.draw(rd.th.row(cols, cells, chosen, widths, i == rd.rolls.index), w, false))
	}

	for _, l := range append(nodes, rd.latest(h-len(out)-len(nodes))...) {
		out = append(out, rd.th.draw(l, w, false))
	}

	// A report that ends in the middle of a note could be misread, so the screen says that there is more.
	hiddenLines := len(out) - h
	if hiddenLines > 0 && hiddenLines < len(rd.rollReport(rd.p.Roll, w)) {
		var more line
		more.add(faint, "  %s tidal roll show prints the whole report", rd.th.ellipsis())
		out = append(out[:h-1], rd.th.draw(more, w, false))
	}
	return out
}

// rollKeyText returns the footer label of the R key.
func (rd renderer) rollKeyText() string {
	switch r := rd.p.Roll; {
	case resumable(r):
		return "R resume roll"
	case r != nil && r.Status == api.RollRunning:
		return "R pause roll"
	}
	return "R start a roll"
}
