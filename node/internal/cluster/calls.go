package cluster

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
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
