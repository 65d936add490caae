package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/peer"
)

// Ask calls a node, and cancels the call if the node goes down. It returns the errors of Net.Call,
// or owner-unreachable without calling if the node is already down.
func (ps *Peers) Ask(ctx context.Context, node string, method wire.Method, payload []byte) ([]byte, error) {
	l := ps.detector.Session(node)
	if l == nil {
		return ps.o.Net.Call(ctx, node, method, payload)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	leave, over := l.OnEnd(cancel)
	if over != nil {
		return nil, &api.Error{Code: api.CodeOwnerUnreachable, Message: over.Error(), RetryAfter: time.Second}
	}
	defer leave()
	b, err := ps.o.Net.Call(ctx, node, method, payload)
	over = l.Err()
	if err != nil && over != nil {
		return nil, fmt.Errorf("%w (%w)", err, over)
	}
	return b, err
}

// Detour returns a live peer that can relay to a node that is unreachable from here, or "". An empty
// node stands for any unreachable member.
func (ps *Peers) Detour(node string) string {
	if node != "" {
		return ps.detour(node)
	}
	for _, m := range ps.View().Members {
		if via := ps.detour(m.Node); via != "" {
			return via
		}
	}
	return ""
}

func (ps *Peers) detour(node string) string {
	if node == ps.o.Node || (ps.up(node) && !ps.unreached(node)) {
		return ""
	}
	return ps.detector.Via(node)
}

// running reports whether this node, or a peer that it hears, counts another member as up.
func (ps *Peers) running(node string) bool { return ps.up(node) || ps.detour(node) != "" }

// up reports whether a peer is connected, heard and not stalled.
func (ps *Peers) up(node string) bool {
	l := ps.detector.Session(node)
	return l != nil && l.Err() == nil
}

// CallAroundBrokenLink is Net.Call, but sends an operator's order through a third node if the link to
// its target is broken. Otherwise a drain that is safe would succeed or fail depending on the endpoint.
func (ps *Peers) CallAroundBrokenLink(ctx context.Context, node string, method wire.Method, payload []byte) ([]byte, error) {
	if via := ps.detour(node); via != "" && method == wire.MethodNode {
		return ps.o.Net.Call(ctx, via, wire.MethodRelayOrder, append(wire.AppendString(nil, node), payload...))
	}
	return ps.o.Net.Call(ctx, node, method, payload)
}

// answerRelayOrder answers wire.MethodRelayOrder. It takes no further detour, so orders cannot circle.
func (ps *Peers) answerRelayOrder(ctx context.Context, payload []byte) ([]byte, error) {
	r := wire.NewReader(payload)
	node := r.String("target node", len(payload))
	if err := r.Err(); err != nil {
		return nil, err
	}
	answer, err := ps.o.Net.Call(ctx, node, wire.MethodNode, r.Rest())
	switch {
	case err == nil || api.CodeOf(err) != "":
		return answer, err
	case errors.Is(err, peer.ErrUnreachable):
		return nil, apierr.NotReady("node %s cannot be reached through node %s: nothing was done", node, ps.o.Node)
	}
	return nil, &api.Error{Code: api.CodeOutcomeUnknown, Message: "node " + node + " was sent the order through node " + ps.o.Node + " and did not answer"}
}

// Route is the destination of a table's requests.
type Route struct {
	Table api.TableID
	Owner string // may be this node; "" while the table has no owner
	Term  uint64
	Born  api.Position // newest committed position of the table known here
}

// Find returns the route of the table with that name, or false if there is no
// such table.
func (ps *Peers) Find(name string) (Route, bool) {
	t, ok := ps.View().TableNamed(name)
	if !ok {
		return Route{}, false
	}
	r := Route{Table: t.ID, Born: api.Position{Table: t.ID}}
	announced := ps.directory.Announcement(t.ID)
	r.Owner = announced.By.Node
	r.Term = announced.Term
	r.Born.Index = announced.Frontier.Index
	l, here := ps.o.Tables.Local(t.ID)
	if !here {
		return r, true
	}
	r.Born.Index = max(r.Born.Index, l.Commit, l.Applied)
	switch s := l.State; {
	case s.Term < announced.Term:
		// The replica missed an election: it is behind, or the raft loop is stalled.
	case s.Leads && !ps.selfStalled():
		r.Owner = ps.o.Node
		r.Term = s.Term
	case s.Lead != 0 && !s.Leads:
		r.Owner = l.Leader
		r.Term = s.Term
	case s.Term > announced.Term || r.Owner == ps.o.Node || s.Leads:
		// an election is running or imminent
		r.Owner = ""
		r.Term = s.Term
	}
	return r, true
}
