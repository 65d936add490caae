package cluster

import (
	"context"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/notify"
	"tidal/node/unstable/sleep"
)

// A link that stays broken for linkBrokenAfter moves the metadata's leadership. That is before a lease expires.
const (
	linkCheck       = 500 * time.Millisecond
	linkBrokenAfter = 1500 * time.Millisecond
)

// successors returns the other voters that may lead the metadata.
func (md *Metadata) successors() []string {
	v := md.View()
	var out []string
	for _, m := range v.Members {
		if l, live := v.Lease(m.Node); live && !l.Draining && m.Voter && !m.Demoting && m.Node != md.o.Node {
			out = append(out, m.Node)
		}
	}
	return out
}

// transferLeadership makes a successor the metadata leader, if there is one.
func (md *Metadata) transferLeadership(ctx context.Context) {
	for ctx.Err() == nil && md.state.Load().Leads {
		change, successors := md.changed.Wait(), md.successors()
		if len(successors) == 0 || md.transferToAny(ctx, successors) || !sleep.OrWake(ctx, 50*time.Millisecond, change) {
			return
		}
	}
}

// transferToAny makes the first of some nodes that has caught up the metadata leader, and reports whether it did.
func (md *Metadata) transferToAny(ctx context.Context, nodes []string) bool {
	for _, node := range nodes {
		to, err := md.o.Host.CaughtUpVoter(ctx, uint64(api.MetaGroup), node, 0)
		if err == nil && to != 0 && md.o.Host.Transfer(ctx, uint64(api.MetaGroup), to) == nil {
			md.o.Log.InfoContext(ctx, "meta group handed over", "to", node)
			return true
		}
	}
	return false
}

// avoidBrokenLinks passes the leadership to a voter that hears more members than this node. Leases and
// metadata travel only on a member's link to the leader, so one broken link would cut it off from both.
func (md *Metadata) avoidBrokenLinks(ctx context.Context) error {
	var since time.Time // zero while no voter is better connected
	for sleep.For(ctx, notify.UntilTick(linkCheck)) {
		switch better := md.betterConnected(); {
		case len(better) == 0:
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= linkBrokenAfter:
			md.o.Log.WarnContext(ctx, "other metadata voters hear more members than this leader", "voters", better)
			limited, cancel := context.WithTimeout(ctx, reconfigureTimeout)
			md.transferToAny(limited, better)
			cancel()
			since = time.Time{}
		}
	}
	return nil
}

// betterConnected returns the successors that hear every member that this leader hears, and another.
// The set only grows with each transfer, so the leadership comes to rest.
func (md *Metadata) betterConnected() []string {
	if !md.leads() {
		return nil
	}
	return slices.DeleteFunc(md.successors(), func(voter string) bool {
		there, more := append(md.peers.detector.HeardBy(voter), voter), false
		for _, m := range md.View().Members {
			here := m.Node == md.o.Node || md.peers.up(m.Node)
			if here && !slices.Contains(there, m.Node) {
				return true
			}
			more = more || (!here && slices.Contains(there, m.Node))
		}
		return !more
	})
}
