package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/sleep"
)

const (
	handOverTimeout = 2 * time.Second        // for one node to take a table
	handOverPoll    = 250 * time.Millisecond // between checks for the new owner
	pinArrival      = 10 * time.Second       // time for a pinned table to arrive
)

// pins holds the tables that operators recently handed over. Pins use the monotonic clock and do
// not survive a restart.
type pins struct {
	mu sync.Mutex
	of map[pinKey]*pin
	// leaving has the tables that this node is handing to their places. A pin would come too late for them.
	leaving map[api.TableID]bool
}

// pinKey identifies a pin. During a hand-over, a table may have pins for its owner and for the target.
type pinKey struct {
	table api.TableID
	node  string
}

// pin keeps a table at an owner that an operator chose.
type pin struct {
	by    string
	since time.Time
	until time.Time
}

func (s *pins) note(key pinKey, x *pin) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.of[key] = x
}

// keep pins a table to its owner, and reports false if the table is leaving already.
func (s *pins) keep(key pinKey, x *pin) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leaving[key.table] {
		return false
	}
	s.of[key] = x
	return true
}

// leave marks a table as leaving its owner, and reports false if it was pinned there after the move was chosen.
func (s *pins) leave(key pinKey, chosen time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.of[key]; x != nil && x.since.After(chosen) {
		return false
	}
	s.leaving[key.table] = true
	return true
}

// left ends the mark of leave, whether the table has moved or not.
func (s *pins) left(id api.TableID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.leaving, id)
}

// find returns a pin, or nil.
func (s *pins) find(key pinKey) *pin {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.of[key]
}

// remove deletes a pin, unless a newer one has replaced it.
func (s *pins) remove(key pinKey, x *pin) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.of[key] == x {
		delete(s.of, key)
	}
}

// pinned returns the owned tables that are pinned to this node. It deletes pins that have expired,
// or whose table left or never arrived.
func (pl *Placement) pinned(owned []api.TableID, now time.Time) map[api.TableID]bool {
	s := &pl.pins
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.of) == 0 {
		return nil
	}
	out := map[api.TableID]bool{}
	for _, id := range owned {
		x, ok := s.of[pinKey{id, pl.o.Node}]
		if t, known := pl.View().Table(id); ok && known && now.Before(x.until) && hasStableVoter(t, pl.o.Node) {
			out[id] = true
		}
	}
	for key, x := range s.of {
		if holds := key.node == pl.o.Node && out[key.table]; !holds && now.Sub(x.since) > pinArrival {
			delete(s.of, key)
		}
	}
	return out
}

// hasStableVoter reports whether a node holds a voter of a table that is not being removed.
func hasStableVoter(t *wire.Table, node string) bool {
	r, holds := t.Replica(node)
	return holds && r.Voter && !r.Leaving
}

// HandTable hands a table to the node named in the order, or to any eligible node, and returns once
// the new owner is known here.
//
// Error codes: bad-request, table-not-found, node-not-found, conflict (the node cannot own the
// table), not-ready (it cannot yet), precondition-failed, outcome-unknown, and those of a table
// without an owner.
func (pl *Placement) HandTable(ctx context.Context, name string, o api.HandOver, by api.Principal) error {
	ttl, err := o.Duration()
	if err != nil {
		return err
	}
	t, err := pl.metadata.Named(ctx, name)
	if err != nil {
		return err
	}
	if o.ID != nil && *o.ID != t.ID {
		return &api.Error{Code: api.CodePreconditionFailed, Message: fmt.Sprintf("table %s was recreated, and has the id %s", name, t.ID)}
	}
	if o.To != "" {
		if err = pl.mayOwn(t, o.To); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	return pl.awaitHandOver(ctx, t, &wire.HandOver{Table: t.ID, To: o.To, TTL: ttl, Owner: o.Owner, By: o.By, Principal: by})
}

// mayOwn returns an error if a node cannot own a table.
func (pl *Placement) mayOwn(t *wire.Table, node string) error {
	v := pl.View()
	if _, known := v.Member(node); !known {
		return api.NoNode(node)
	}
	l, live := v.Lease(node)
	var why string
	switch {
	case !hasStableVoter(t, node):
		why = "holds no voting replica: the voters are on " + strings.Join(meta.Voters(t), ", ")
	case !live:
		why = "has no lease"
	case l.Draining:
		why = "drains"
	case pl.peers.DiskFull(node):
		why = "has a full disk"
	case pl.peers.IsQuarantined(t.ID, node):
		why = "has a replica that differs from the others, and is fenced"
	default:
		return nil
	}
	return apierr.Conflict("node %s cannot own table %s: it %s", node, t.Name, why)
}

// awaitHandOver sends the order to the table's owner, and waits until a new owner is known here.
func (pl *Placement) awaitHandOver(ctx context.Context, t *wire.Table, w *wire.HandOver) error {
	told := ""
	var why error = &api.Error{Code: api.CodeNoOwner, Message: "nobody owns table " + t.Name + " now", RetryAfter: time.Second}
	for {
		change := pl.changed.Wait()
		route, _ := pl.peers.Find(t.Name)
		switch {
		case route.Table != t.ID:
			return apierr.NoTable(t.Name)
		case route.Owner == "" || route.Owner == told:
		case told != "" && w.To != "" && route.Owner != w.To:
			return apierr.Conflict("table %s went to node %s, and not to node %s", t.Name, route.Owner, w.To)
		case told != "":
			return nil
		default:
			to, err := pl.askOwner(ctx, route.Owner, w)
			switch code := api.CodeOf(err); {
			case err == nil && to == route.Owner:
				return nil // the target already owns the table
			case err == nil, code == "", code == api.CodeOutcomeUnknown:
				told, why = route.Owner, &api.Error{
					Code: api.CodeOutcomeUnknown, Message: fmt.Sprintf("node %s was told to hand table %s over, and no other owner is known yet", route.Owner, t.Name),
				}
				continue
			case code != api.CodeStaleOwner && code != api.CodeOwnerUnreachable:
				return err
			default:
				why = err
			}
		}
		if !sleep.OrWake(ctx, handOverPoll, change) {
			return why
		}
	}
}

// askOwner passes an order on to the table's owner, which may be this node.
func (pl *Placement) askOwner(ctx context.Context, owner string, w *wire.HandOver) (to string, err error) {
	if owner == pl.o.Node {
		return pl.transfer(ctx, w)
	}
	b, err := pl.peers.Ask(ctx, owner, wire.MethodHandOver, wire.AppendHandOver(nil, w))
	if err != nil {
		return "", err
	}
	r := wire.NewReader(b)
	to = r.String("to", api.MaxNode)
	return to, r.Err()
}

// answerHandOver handles a forwarded hand-over order, or an owner's request to pin an incoming table.
func (pl *Placement) answerHandOver(ctx context.Context, payload []byte) ([]byte, error) {
	w, err := wire.DecodeHandOver(payload)
	if err != nil {
		return nil, err
	}
	if w.Principal.Role < api.RoleAdmin {
		return nil, apierr.Forbidden("%s is not an admin: a hand-over needs the role admin", w.Principal.Name)
	}
	if w.Keep {
		pl.pinTable(&w)
		return nil, nil
	}
	to, err := pl.transfer(ctx, &w)
	if err != nil {
		return nil, err
	}
	return wire.AppendString(nil, to), nil
}

// pinTable pins a table to the target of a hand-over.
func (pl *Placement) pinTable(w *wire.HandOver) {
	pl.pins.note(pinKey{w.Table, w.To}, pinOf(w))
}

func pinOf(w *wire.HandOver) *pin {
	now := time.Now()
	return &pin{by: w.By, since: now, until: now.Add(w.TTL)}
}

// transfer hands an owned table to the node named in the order, or else to the first node that accepts
// it. It returns the new owner.
func (pl *Placement) transfer(ctx context.Context, w *wire.HandOver) (to string, err error) {
	t, known := pl.View().Table(w.Table)
	l, open := pl.o.Tables.Local(w.Table)
	switch {
	case !known || !open || !l.State.Owns:
		return "", &api.Error{Code: api.CodeStaleOwner, Owner: l.Leader, Message: "node " + pl.o.Node + " does not own the table"}
	case w.Owner != nil && *w.Owner != pl.o.Identity.Incarnation:
		return "", &api.Error{
			Code:    api.CodePreconditionFailed,
			Message: fmt.Sprintf("table %s is owned by %s now, and not by %s", t.Name, pl.o.Identity.Incarnation, *w.Owner),
		}
	case w.To == pl.o.Node:
		if !pl.pins.keep(pinKey{w.Table, w.To}, pinOf(w)) {
			return "", &api.Error{Code: api.CodeStaleOwner, Message: "node " + pl.o.Node + " is handing the table to its preferred leader"}
		}
		return w.To, nil
	}
	targets := []string{w.To}
	if w.To == "" {
		targets = pl.targets(t)
	}
	err = apierr.Conflict("no other node can own table %s now: it needs a voting replica on a live node that is not draining", t.Name)
	for _, node := range targets {
		if err = pl.transferTo(ctx, t, w, node); err == nil {
			return node, nil
		}
	}
	return "", err
}

// targets returns the other nodes that could own a table: by zone, its place first, then by fewest owned tables.
func (pl *Placement) targets(t *wire.Table) []string {
	place := pl.places()[t.ID]
	owned := map[string]int{}
	for _, o := range pl.directory.Owners(pl.o.Node) {
		owned[o.Node]++
	}
	list := slices.DeleteFunc(pl.holders(t.ID), pl.peers.DiskFull)
	slices.SortFunc(list, func(a, b string) int {
		switch {
		case a == place:
			return -1
		case b == place:
			return 1
		case owned[a] != owned[b]:
			return owned[a] - owned[b]
		}
		return strings.Compare(a, b)
	})
	v := pl.View()
	sortByZone(v, v.ZonesOf(t), list)
	return list
}

// transferTo pins a table on a node and then hands it over. Without the pin, the node would immediately
// return the table to its place.
func (pl *Placement) transferTo(ctx context.Context, t *wire.Table, w *wire.HandOver, node string) error {
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	pinOrder := *w
	pinOrder.Keep = true
	pinOrder.To = node
	pinOrder.Owner = nil
	if _, err := pl.peers.Ask(ctx, node, wire.MethodHandOver, wire.AppendHandOver(nil, &pinOrder)); err != nil {
		pl.o.Log.DebugContext(ctx, "a table could not be announced", "table", t.Name, "to", node, "error", err)
		return &api.Error{Code: api.CodeNotReady, Message: "node " + node + " does not answer", RetryAfter: time.Second}
	}
	pl.pinTable(&pinOrder) // so that the event names the operator
	here := pinKey{t.ID, pl.o.Node}
	own := pl.pins.find(here)
	if err := pl.o.Tables.HandOver(ctx, t.ID, node); err != nil {
		pl.o.Log.DebugContext(ctx, "table not handed over", "table", t.Name, "to", node, "error", err)
		return &api.Error{
			Code: api.CodeNotReady, RetryAfter: time.Second,
			Message: fmt.Sprintf("node %s does not take table %s now: its replica is too far behind, or did not answer in time", node, t.Name),
		}
	}
	pl.noteMoved(t.ID)
	pl.pins.remove(here, own)
	pl.o.Log.InfoContext(ctx, "table handed over", "table", t.Name, "table_id", t.ID.String(), "to", node, "by", w.By, "for", w.TTL)
	return nil
}

// PinnedBy returns the operator who handed a table to a node, or "".
func (pl *Placement) PinnedBy(id api.TableID, node string) string {
	if x := pl.pins.find(pinKey{id, node}); x != nil {
		return x.by
	}
	return ""
}
