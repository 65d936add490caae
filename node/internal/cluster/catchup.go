package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/defects"
	"tidal/node/kit/sleep"
)

// Backoff between rounds of roster requests.
const (
	rosterRetry    = 300 * time.Millisecond
	maxRosterRetry = 2 * time.Second
)

// followCheck is the time between two checks that the leader is still heard: silence fires no change.
const followCheck = time.Second

// noteFrontier records the commit index that the metadata leader announced.
func (md *Metadata) noteFrontier(f ready.Frontier) {
	if defects.On(md.o.NoFrontier) {
		return
	}
	md.mu.Lock()
	defer md.mu.Unlock()
	md.mu.meta.Heard(f)
}

// updateLatch reports whether the replica has caught up in this run.
func (md *Metadata) updateLatch() bool {
	md.mu.Lock()
	defer md.mu.Unlock()
	if md.leads() {
		md.mu.meta.Lead()
	}
	return md.mu.meta.Applied(md.gauge.Applied.Load())
}

// fillReady fills in the metadata's part of the readiness input.
func (md *Metadata) fillReady(in *ready.Input) {
	md.mu.Lock()
	defer md.mu.Unlock()
	in.Meta = ready.Replica{HasLeader: md.leader() != "", Applied: md.gauge.Applied.Load(), Latch: md.mu.meta}
	in.Meta.Snapshot, in.Meta.Receives = md.o.Receiving(uint64(api.MetaGroup))
	in.Leaderless = md.mu.leaderless.reason(time.Now())
}

// metaCaughtUp reports whether the replica of the meta group has caught up in this run.
func (md *Metadata) metaCaughtUp() bool {
	md.mu.Lock()
	defer md.mu.Unlock()
	return md.mu.meta.CaughtUp()
}

// Follows reports whether changes of the metadata reach this node: its replica has caught up in this run,
// it hears the leader, and the leader renews its lease.
func (md *Metadata) Follows() bool {
	md.mu.Lock()
	caughtUp := md.mu.meta.CaughtUp()
	renewed := md.mu.renewed
	md.mu.Unlock()
	return caughtUp && md.hearsLeader() && (renewed.IsZero() || time.Since(renewed) <= leaseTTL+leaseSkew)
}

// hearsLeader reports whether this node leads the metadata, or the leader of its replica confirms that
// role in current heartbeats. The replica alone proves nothing: a learner has no election timeout, and
// keeps a deposed leader for as long as that node is up.
func (md *Metadata) hearsLeader() bool {
	leader, term := md.RaftLeader()
	if leader == md.o.Node {
		return md.leader() == leader
	}
	announced := md.directory.Announcement(api.MetaGroup)
	confirmed := announced.By.Node == leader && announced.Term == term
	return leader != "" && confirmed && md.peers.inContact(leader)
}

// noteRenewal records the time at which the leader last renewed this node's lease; zero: it holds none.
func (md *Metadata) noteRenewal(at time.Time) {
	md.mu.Lock()
	defer md.mu.Unlock()
	md.mu.renewed = at
}

// catchUp requests the other members' rosters while this node does not follow the metadata leader.
// Usually the leader makes contact before the first request.
func (md *Metadata) catchUp(ctx context.Context) error {
	ask := md.boot.Admitted()
	delay := rosterRetry
	for ctx.Err() == nil {
		change := md.changed.Wait()
		if md.Follows() {
			ask = false
			delay = rosterRetry
			md.setLeaderless(false)
			sleep.OrWake(ctx, notify.UntilTick(followCheck), change)
			continue
		}
		md.setLeaderless(true)
		if ask {
			md.askRosters(ctx)
		}
		ask = true
		sleep.For(ctx, delay)
		delay = min(2*delay, maxRosterRetry)
	}
	return nil
}

// askRosters asks for a roster at all known addresses at once.
func (md *Metadata) askRosters(ctx context.Context) {
	urls := slices.Concat(md.o.Join, md.roster.addresses.AllAnnounced()) // all members that this node knows may have left
	for _, m := range md.roster.members() {
		if m.Node != md.o.Node {
			urls = append(urls, md.roster.Addresses(m.Node)...)
		}
	}
	slices.Sort(urls)
	var wg sync.WaitGroup
	for _, url := range slices.Compact(urls) {
		if url != md.advertised() {
			wg.Go(func() { md.askRoster(ctx, url) })
		}
	}
	wg.Wait()
}

func (md *Metadata) askRoster(ctx context.Context, url string) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	remote, b, err := md.o.Net.CallAddress(ctx, url, wire.MethodRoster, nil)
	if err != nil {
		md.o.Log.DebugContext(ctx, "roster request failed", "address", url, "error", err)
		return
	}
	r, err := wire.DecodeRoster(b)
	if err != nil {
		md.o.Log.WarnContext(ctx, "invalid roster", "peer", remote.Incarnation.Node, "error", err)
		return
	}
	md.roster.addresses.Report(remote.Incarnation.Node, url, r.Members)
	md.noteReport(remote.Incarnation.Node, &r)
	for old := md.roster.reported.Load(); old == nil || r.Next > old.Next; old = md.roster.reported.Load() {
		if md.roster.reported.CompareAndSwap(old, &r) {
			md.changed.Fire()
			break
		}
	}
	md.noteFrontier(ready.Frontier{Term: r.Term, Index: r.Index})
}

// answerRoster returns the members with their newest addresses. The term is that of the
// metadata leader that this node follows, 0 without one; the index is set by the leader
// alone.
func (md *Metadata) answerRoster() []byte {
	v := md.View()
	r := wire.Roster{Next: v.NextReplica, Members: slices.Clone(v.Members)}
	for i := range r.Members {
		r.Members[i].Address = md.roster.addressOf(&r.Members[i])
	}
	if s := md.state.Load(); md.leads() || md.Follows() {
		r.Term = s.Term
		if s.Owns {
			r.Index = md.gauge.Commit.Load()
		}
	}
	return wire.AppendRoster(nil, &r)
}
