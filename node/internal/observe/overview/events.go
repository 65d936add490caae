package overview

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/directory"
	"tidal/node/internal/state/meta"
)

// watchInterval is the minimum time between two observations. Changes to many tables within it become one event.
const watchInterval = 100 * time.Millisecond

// watch emits an event for each change in this node's view of the cluster, until ctx ends.
func (ov *Overview) watch(ctx context.Context) error {
	last := observation{view: &meta.View{}, owners: map[api.TableID]directory.Owner{}}
	t := time.NewTimer(0)
	defer t.Stop()
	for first := true; ; first = false {
		change := ov.o.Metadata.Changed()
		now := observation{view: ov.o.Metadata.View(), owners: ov.o.Directory.Owners(ov.o.Node)}
		now.leader, now.term = ov.o.Metadata.RaftLeader()
		ov.emitChanges(&last, &now, first)
		last = now
		t.Reset(watchInterval)
		select {
		case <-t.C:
		case <-ctx.Done():
			return nil
		}
		select {
		case <-change:
		case <-ctx.Done():
			return nil
		}
	}
}

// observation is the state that watch compares.
type observation struct {
	view   *meta.View
	leader string // of the metadata
	term   uint64
	owners map[api.TableID]directory.Owner
	// unowned has the tables that were created under this node's eyes, and have had no owner yet. Any other table may
	// have had its owner for long when this node first hears of it.
	unowned map[api.TableID]bool
}

// emitChanges emits the differences between two observations. Tables in the first observation do not count as created.
func (ov *Overview) emitChanges(was, now *observation, first bool) {
	if was.leader != now.leader {
		ov.o.Events(api.Event{Kind: api.EventMetaLeader, From: was.leader, To: now.leader, Term: now.term})
	}
	ov.emitLeases(was.view, now.view)
	if !first {
		ov.emitTables(was.view, now.view)
	}
	ov.noteCreated(was, now)
	ov.emitOwners(was, now)
}

func (ov *Overview) emitLeases(was, now *meta.View) {
	for _, old := range was.Leases {
		if l, still := now.Lease(old.Incarnation.Node); !still || l.Incarnation != old.Incarnation {
			e := api.Event{Kind: api.EventLeaseEnded, Member: old.Incarnation.Node, Incarnation: &old.Incarnation, Why: "not renewed"}
			switch {
			case ov.o.Metadata.Withdrew(old.Incarnation):
				e.Why = "given up"
			case still:
				e.Why = "replaced by " + l.Incarnation.String()
			}
			ov.o.Events(e)
		}
	}
	for _, l := range now.Leases {
		old, had := was.Lease(l.Incarnation.Node)
		had = had && old.Incarnation == l.Incarnation
		if !had {
			ov.o.Events(api.Event{Kind: api.EventLease, Member: l.Incarnation.Node, Incarnation: &l.Incarnation})
		}
		kind := api.EventUndrained
		if l.Draining {
			kind = api.EventDraining
		}
		if (had && old.Draining != l.Draining) || (!had && l.Draining) {
			ov.o.Events(api.Event{Kind: kind, Member: l.Incarnation.Node, Incarnation: &l.Incarnation})
		}
	}
}

// emitTables emits events for created and dropped tables, and for changed voters.
func (ov *Overview) emitTables(was, now *meta.View) {
	created := api.Event{Kind: api.EventTableCreated}
	dropped := api.Event{Kind: api.EventTableDropped}
	_ = meta.EachChange(was, now, func(old, is *wire.Table) error { // f returns no errors
		switch {
		case old == nil:
			addTable(&created, is.Name)
		case is == nil:
			addTable(&dropped, old.Name)
		default:
			if from, to := strings.Join(meta.Voters(old), ", "), strings.Join(meta.Voters(is), ", "); from != to {
				ov.o.Events(api.Event{Kind: api.EventReplicas, Tables: []string{is.Name}, Count: 1, From: from, To: to})
			}
		}
		return nil
	})
	for _, e := range []api.Event{created, dropped} {
		if e.Count > 0 {
			ov.o.Events(e)
		}
	}
}

func addTable(e *api.Event, name string) {
	if len(e.Tables) < api.MaxEventTables {
		e.Tables = append(e.Tables, name)
	}
	e.Count++
}

// noteCreated sets now.unowned. A node without a lease is catching up, and the tables that it learns of are not new.
func (ov *Overview) noteCreated(was, now *observation) {
	now.unowned = was.unowned
	if now.unowned == nil {
		now.unowned = map[api.TableID]bool{}
	}
	_, live := was.view.Lease(ov.o.Node)
	_ = meta.EachChange(was.view, now.view, func(old, is *wire.Table) error { // f returns no errors
		if old == nil && live {
			now.unowned[is.ID] = true
		} else if is == nil {
			delete(now.unowned, old.ID)
		}
		return nil
	})
}

// emitOwners emits changes of ownership, grouped by old owner, new owner and reason.
func (ov *Overview) emitOwners(was, now *observation) {
	type way struct{ from, to, why string }
	moves := map[way]*api.Event{}
	places, _ := ov.o.Placement.Places()
	for _, t := range now.view.Tables {
		old := was.owners[t.ID]
		owner := now.owners[t.ID]
		if owner.Node == "" || owner.Term < old.Term {
			// Keep the last owner until there is a new one. An announcement from an earlier term is stale.
			if old.Node != "" {
				now.owners[t.ID] = old
			}
			continue
		}
		if owner.Node == old.Node {
			continue
		}
		w := way{old.Node, owner.Node, ov.moveReason(was.view, old.Node, places[t.ID] == owner.Node)}
		if by := ov.o.Placement.PinnedBy(t.ID, owner.Node); by != "" {
			w.why = "handed over by " + by
		}
		if old.Node == "" && !now.unowned[t.ID] {
			w.why = "found so"
		}
		delete(now.unowned, t.ID)
		e := moves[w]
		if e == nil {
			e = &api.Event{Kind: api.EventOwner, From: w.from, To: w.to, Why: w.why}
			moves[w] = e
		}
		e.Term = max(e.Term, owner.Term)
		addTable(e, t.Name)
	}
	for _, w := range slices.SortedFunc(maps.Keys(moves), func(a, b way) int {
		return strings.Compare(a.from+"/"+a.to+"/"+a.why, b.from+"/"+b.to+"/"+b.why)
	}) {
		if e := moves[w]; e.Count > 1 {
			e.Term = 0 // a term applies to a single table
		}
		ov.o.Events(*moves[w])
	}
}

// moveReason infers why a table left its owner. before is the view from before the move.
func (ov *Overview) moveReason(before *meta.View, from string, home bool) string {
	if from == "" {
		return "it had none"
	}
	if l, live := before.Lease(from); live && l.Draining {
		return from + " drains"
	}
	l, live := ov.o.Metadata.View().Lease(from)
	switch {
	case !live:
		return from + " has no lease"
	case l.Draining || (from == ov.o.Node && ov.o.Metadata.Draining()):
		return from + " drains"
	case from != ov.o.Node && ov.o.Peers.DownText(from) != "":
		return from + " " + ov.o.Peers.DownText(from)
	case from != ov.o.Node && !ov.o.Peers.Heard(from):
		return from + " is silent"
	case home:
		return "to its place"
	}
	return "elected"
}
