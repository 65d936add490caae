package archive

import "time"

// Verdict says what a restore of the archive's end would give. The status and the archiver's
// metrics both show it.
type Verdict struct {
	// Stored is the time up to which the archive has the writes of all tables. It is absent if a
	// table is not stored at all.
	Stored time.Time `json:"stored,omitzero"`
	// Table names the table that is furthest behind, and so limits Stored. It is absent if all
	// tables have reached the last segment.
	Table string `json:"oldest_table,omitempty"`
	// Cause says why Stored is not later. It is absent if the archiver has reported nothing.
	Cause string `json:"cause,omitempty"`
	// Fault describes a problem that makes the archive unhealthy however recent Stored is: a
	// restore would fail, or the archiver needs help.
	Fault string `json:"fault,omitempty"`
}

// Explanation returns the table and the cause as a phrase, or "".
func (v *Verdict) Explanation() string {
	if v.Table == "" {
		return v.Cause
	}
	return "table " + v.Table + " is behind: " + v.Cause
}

// assess returns the verdict on an archive. runs must list its runs that have segments, the newest
// first.
func assess(runs []RunStatus) Verdict {
	if len(runs) == 0 {
		return Verdict{Fault: "no run has a complete base"}
	}
	newest := &runs[0]
	v := Verdict{Stored: newest.stored, Table: newest.oldest.Table, Cause: describeCause(newest.oldest.Cause)}
	for i := range runs {
		r := &runs[i]
		if r.Future && !r.superseded {
			v.Fault = "run " + r.Name + " is dated in the future: a clock was ahead, or this machine's clock is behind"
		}
		// If a table is behind in the newest run, a restore takes it from any run that has a later
		// state of it. So other runs can raise Stored.
		mayFillGaps := newest.Partial && !isFuture(r.To, newest.To)
		if r.Damage == "" && (newest.To.IsZero() || mayFillGaps) {
			v.Stored = later(v.Stored, r.stored)
		}
	}
	if !newest.To.IsZero() && v.Stored.After(newest.To) {
		v.Stored = newest.To
	}
	switch {
	case newest.stalled != "":
		v.Table = ""
		v.Cause = newest.stalled
	case newest.Closed && v.Cause == "":
		v.Cause = "the archiver was stopped"
	}
	switch {
	case newest.Damage != "":
		v.Fault = "the newest run is damaged: " + newest.Damage
	case newest.Unreadable != "":
		v.Fault = "the newest run cannot be read: " + newest.Unreadable
	case v.Fault != "": // keep the fault about a run that is dated in the future
	case newest.fault != "":
		v.Fault = newest.fault
	case v.Stored.IsZero():
		v.Fault = "no segment has all tables: " + v.Explanation()
	}
	return v
}
