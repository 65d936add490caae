package api

import (
	"fmt"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/node/kit/duration"
)

// History is a table's history setting: a retention such as "1h", HistoryManual, or "" for a table
// without history. A history table counts revisions and has watches, transactions and leases.
type History string

// HistoryManual keeps revisions until a client compacts them.
const HistoryManual History = "manual"

// HistoryDefault is the retention of a new table. An hour is long enough to notice most mistakes, and a busy table still
// needs little disk for it.
const HistoryDefault History = "1h"

// Bounds of a retention. It must exceed the lower one: Kubernetes compacts every 5 minutes to the
// revision of its previous round, which must still exist.
const (
	retentionAbove = 10 * time.Minute
	maxRetention   = 365 * 24 * time.Hour
)

// HistoryOf returns the setting for a retention; 0 gives HistoryManual.
func HistoryOf(retention time.Duration) History {
	if retention == 0 {
		return HistoryManual
	}
	s := retention.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return History(s)
}

// Retention returns the time for which revisions are kept, in whole seconds, or 0 for HistoryManual. Other
// settings, also the empty one, get a bad-request error.
func (h History) Retention() (time.Duration, error) {
	if h == HistoryManual {
		return 0, nil
	}
	d, err := duration.Parse(string(h))
	d = d.Truncate(time.Second)
	if err == nil && d > retentionAbove && d <= maxRetention {
		return d, nil
	}
	e := &Error{
		Code: CodeBadRequest,
		Message: fmt.Sprintf("the history is %q: want a retention above %s and up to %s, as in 1h or 7d, or %s",
			clip.Input(string(h)), HistoryOf(retentionAbove), HistoryOf(maxRetention), HistoryManual),
		Hint: duration.Units,
	}
	switch string(h) {
	case "off", "none", "false", "0":
		e.Hint = "a table's history cannot be turned off: copy the rows into a table that is created with --no-history"
	}
	return 0, e
}

// DefaultKeep returns the seconds for which a table with this setting keeps compacted revisions, unless the table or its
// cluster sets TableLimits.Keep. That is the retention, so that no writer's compaction makes a mistake final.
func (h History) DefaultKeep() int {
	if h == HistoryManual {
		h = HistoryDefault
	}
	retention, _ := h.Retention() // A table without history keeps nothing.
	return int(retention / time.Second)
}

// HistoryChange is the body of PUT /v1/tables/{table}/history.
type HistoryChange struct {
	History History `json:"history"` // a retention, as "1h", or "manual"
}

// Compact is the body of POST /v1/tables/{table}/compact.
type Compact struct {
	Version *Version `json:"version,omitempty"` // the oldest one to keep; absent: the current one
}

// Compaction is the response to a Compact.
type Compaction struct {
	// Version is the oldest one that can be read. It is later than the requested one if the table was compacted further before.
	Version Version `json:"version"`
	// KeepsReplaced is set below feature level 4: the rows that this version deleted or replaced keep their space.
	KeepsReplaced bool `json:"keeps_replaced,omitempty"`
}

// ShortensRetention reports whether a table's next retention is shorter than its present one.
func ShortensRetention(present, next History) bool {
	from, _ := present.Retention() // It is 0 without history.
	to, _ := next.Retention()
	return to > 0 && (to < from || present == HistoryManual)
}

// MaxReached is the number of dropped tables whose revisions a cluster remembers by name. It keeps one for all others.
const MaxReached = 1000

// maxReachedRevision leaves room for any number of later tables.
const maxReachedRevision = 1 << 62

// Reached is a revision that no earlier table of a name has passed. A table of that name begins its history there.
type Reached struct {
	Table    string `json:"table"` // "": every name
	Revision int64  `json:"revision"`
}

// ReachedList is the body of GET and POST /v1/cluster/revisions.
type ReachedList struct {
	Reached []Reached `json:"reached"`
}

// Check returns a bad-request error for an invalid list.
func (l ReachedList) Check() error {
	for _, r := range l.Reached {
		if err := CheckTable(r.Table); err != nil && r.Table != "" {
			return err
		}
		if r.Revision < 1 || r.Revision > maxReachedRevision {
			return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("revision %d is not between 1 and %d", r.Revision, int64(maxReachedRevision))}
		}
	}
	return nil
}
