package cluster

import (
	"context"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/sleep"
)

// A link that stays broken for linkBrokenAfter moves the metadata's leadership. That is before a lease expires.
const (
	linkCheck       = 500 * time.Millisecond
	linkBrokenAfter = 1500 * time.Millisecond
)

// successors returns the other voters that may lead the metadata, those of the better zones first.
func (md *Metadata) successors() []string {
	v := md.View()
	var out []string
	for _, m := range v.Members {
		if l, live := v.Lease(m.Node); live && !l.Draining && m.Voter && !m.Demoting && m.Node != md.o.Node {
			out = append(out, m.Node)
		}
	}
	sortByZone(v, v.Defaults.PreferredZones, out)
	return out
}

// transferLeadership makes a successor the metadata leader, if there is one.
func (md *Metadata) transferLeadership(ctx context.Context) {
	for ctx.Err() == nil && md.state.Load().Leads {
		change := md.changed.Wait()
		successors := md.successors()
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

// steerLeadership passes the leadership to a voter that hears more members than this node, or that is in a better zone.
// Leases and metadata travel only on a member's link to the leader, so one broken link would cut it off from both.
func (md *Metadata) steerLeadership(ctx context.Context) error {
	var brokenLink, worseZone lasting
	for sleep.For(ctx, notify.UntilTick(linkCheck)) {
		if better := md.betterConnected(); brokenLink.reaches(len(better) > 0, linkBrokenAfter) {
			md.o.Log.WarnContext(ctx, "other metadata voters hear more members than this leader", "voters", better)
			md.tryTransfer(ctx, better)
		}
		if better := md.inBetterZones(); worseZone.reaches(len(better) > 0, md.o.ReturnAfter) {
			md.tryTransfer(ctx, better)
		}
	}
	return nil
}

func (md *Metadata) tryTransfer(ctx context.Context, nodes []string) {
	ctx, cancel := context.WithTimeout(ctx, reconfigureTimeout)
	defer cancel()
	md.transferToAny(ctx, nodes)
}

// lasting measures for how long a condition has held.
type lasting struct{ since time.Time }

// reaches reports whether the condition has held for a time, and then measures anew.
func (l *lasting) reaches(holds bool, wanted time.Duration) bool {
	switch {
	case !holds:
		l.since = time.Time{}
	case l.since.IsZero():
		l.since = time.Now()
	case time.Since(l.since) >= wanted:
		l.since = time.Time{}
		return true
	}
	return false
}

// betterConnected returns the successors that hear every member that this leader hears, and another.
// The set only grows with each transfer, so the leadership comes to rest.
func (md *Metadata) betterConnected() []string {
	if !md.leads() {
		return nil
	}
	return slices.DeleteFunc(md.successors(), func(voter string) bool {
		fewer, more := md.compareLinks(voter)
		return fewer || !more
	})
}

// inBetterZones returns the successors that are in a better zone than this leader, and hear every member that it hears.
func (md *Metadata) inBetterZones() []string {
	v := md.View()
	zones := v.Defaults.PreferredZones
	if zones == "" || !md.leads() {
		return nil
	}
	return slices.DeleteFunc(md.successors(), func(voter string) bool {
		fewer, _ := md.compareLinks(voter)
		return fewer || zoneRank(v, zones, voter) >= zoneRank(v, zones, md.o.Node)
	})
}

// compareLinks reports whether only this node hears some member, and whether only the voter hears some member.
func (md *Metadata) compareLinks(voter string) (fewer, more bool) {
	heard := append(md.peers.detector.HeardBy(voter), voter)
	for _, m := range md.View().Members {
		here := m.Node == md.o.Node || md.peers.up(m.Node)
		there := slices.Contains(heard, m.Node)
		fewer = fewer || (here && !there)
		more = more || (there && !here)
	}
	return fewer, more
}
