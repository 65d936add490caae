package events

import (
	"cmp"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/router"
)

// Clients decide how often they are refused, so their events could push all others out of the feed, and fill the log. The
// first event of a kind is published at once. Its repeats are counted, and published as one event after foldPeriod, with the
// time of the last repeat.

const (
	foldPeriod = 10 * time.Second
	// Beyond so many different events in that time, further ones lose their request, and then also their client.
	clientFolds = 32
	kindFolds   = 128
)

// foldKey holds what the repeats of an event have in common.
type foldKey struct {
	kind                 api.EventKind
	client, request, why string
}

// fold is an event that was published, and its repeats since then.
type fold struct {
	repeats api.Event // Count is 0 without any
	last    *server.Audit
	until   time.Time
}

// Request notes a row request, if it was refused.
func (e *Feed) Request(r router.Event) {
	if slices.Contains(router.RefusalCodes(), r.Code) && !r.Limited {
		e.emitFolded(api.Event{Kind: api.EventRefused, Client: r.Client, Why: string(r.Code), Tables: []string{r.Table}}, nil)
	}
}

// Audit logs an administrative request or a refusal of rights, and publishes its event. Repeats share a line as they
// share an event, unless they come from an admin.
func (e *Feed) Audit(a *server.Audit) {
	x := api.Event{Kind: api.EventAdmin, Client: a.Client, Request: a.Request, Why: string(a.Code)}
	if a.Table != "" {
		x.Tables = []string{a.Table}
	}
	if a.Code == api.CodeForbidden || a.Code == api.CodeUnauthorized {
		x.Kind = api.EventForbidden
	}
	if hasOwnLine(x.Kind, a) {
		e.logAudit(a, 1)
	}
	if !a.Routine {
		e.emitFolded(x, a)
	}
}

func hasOwnLine(kind api.EventKind, a *server.Audit) bool {
	return kind == api.EventAdmin && a.Role == api.RoleAdmin
}

func (e *Feed) logAudit(a *server.Audit, count int) {
	e.log.Info("audit", "client", a.Client, "role", a.Role.String(), "serial", a.Serial(), "address", a.Address,
		"request", a.Request, "table", a.Table, "result", cmp.Or(string(a.Code), "ok"), "count", count)
}

// emitFolded publishes an event, or counts it as a repeat. audit is nil unless the event comes from one.
func (e *Feed) emitFolded(x api.Event, audit *server.Audit) {
	x.Member = e.self.Node
	x.Count = 1
	if !e.repeats(&x, audit) {
		e.emitOfClient(x, audit)
	}
}

func (e *Feed) emitOfClient(x api.Event, audit *server.Audit) {
	if audit == nil {
		e.Emit(x)
		return
	}
	if !hasOwnLine(x.Kind, audit) {
		e.logAudit(audit, x.Count)
	}
	e.publish(x)
}

// repeats reports whether an event has been counted as a repeat.
func (e *Feed) repeats(x *api.Event, audit *server.Audit) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	key := e.keyOfLocked(x)
	f := e.mu.folds[key]
	if f == nil {
		repeats := api.Event{Kind: x.Kind, Member: x.Member, Client: key.client, Request: key.request, Why: x.Why}
		e.mu.folds[key] = &fold{repeats: repeats, until: time.Now().Add(foldPeriod)}
		return false
	}
	f.repeats.Count++
	f.repeats.Time = time.Now()
	f.last = audit
	for _, table := range x.Tables {
		if len(f.repeats.Tables) < api.MaxEventTables && !slices.Contains(f.repeats.Tables, table) {
			f.repeats.Tables = append(f.repeats.Tables, table)
		}
	}
	return true
}

// keyOfLocked returns the key of an event's fold. Only the folds of its kind, and first those of its client, can crowd it.
func (e *Feed) keyOfLocked(x *api.Event) foldKey {
	key := foldKey{x.Kind, x.Client, x.Request, x.Why}
	if e.mu.folds[key] != nil {
		return key
	}
	ofKind := 0
	ofClient := 0
	for other := range e.mu.folds {
		if other.kind == key.kind {
			ofKind++
		}
		if other.kind == key.kind && other.client == key.client {
			ofClient++
		}
	}
	if ofClient >= clientFolds || ofKind >= kindFolds {
		key.request = ""
	}
	if ofKind >= kindFolds && e.mu.folds[key] == nil {
		key.client = ""
	}
	return key
}

// emitRepeats publishes the repeats whose period has ended by a time.
func (e *Feed) emitRepeats(now time.Time) {
	for _, f := range e.takeRepeats(now) {
		e.emitOfClient(f.repeats, f.last)
	}
}

func (e *Feed) takeRepeats(now time.Time) (due []fold) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for key, f := range e.mu.folds {
		switch {
		case now.Before(f.until):
		case f.repeats.Count == 0:
			delete(e.mu.folds, key)
		default:
			due = append(due, *f)
			f.repeats.Count = 0
			f.repeats.Tables = nil
			f.until = now.Add(foldPeriod)
		}
	}
	slices.SortFunc(due, func(a, b fold) int { return a.until.Compare(b.until) })
	return due
}
