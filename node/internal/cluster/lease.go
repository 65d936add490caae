package cluster

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/sleep"
)

// Default times of leases.
const (
	leaseTTL   = 3 * time.Second        // lifetime without a renewal
	leaseSkew  = 500 * time.Millisecond // allowance for messages in flight
	leaseRenew = time.Second            // renewal interval
)

// Lease renews this node's lease. On the metadata leader it also grants and expires all leases.
type Lease struct {
	*shared

	metadata *Metadata
	peers    *Peers
	roster   *Roster

	withdrawn atomic.Bool               // final: this incarnation gets no other lease
	gone      chan struct{}             // closed when withdrawn is set
	fenced    atomic.Pointer[api.Error] // the reason that this node is fenced, or nil
	renewals  renewals

	mu struct {
		sync.Mutex
		lease leaseState
	}
}

// leaseState is the state of this node's own lease.
type leaseState struct {
	granted bool
	why     string // the reason, if not granted
}

// request returns the lease that this node asks for.
func (ls *Lease) request() wire.Lease {
	return wire.Lease{
		Disk: ls.o.Identity.Disk, Incarnation: ls.o.Identity.Incarnation, Address: ls.advertised(),
		Version: ls.o.Version, Levels: ls.o.Levels, Zone: ls.o.Zone, Draining: ls.draining.Load(),
	}
}

var errNoMetaLeader = errors.New("the meta group has no leader")

// renewLease acquires and renews this node's lease until ctx ends.
func (ls *Lease) renewLease(ctx context.Context) error {
	if ls.boot.Admitted() && !ls.awaitMeta(ctx) {
		return nil // a newcomer that knows no tables yet must not answer for them
	}
	for ctx.Err() == nil && !ls.Withdrawn() {
		change := ls.changed.Wait()
		r, err := ls.renewOnce(ctx)
		switch code := api.CodeOf(err); {
		case err == nil:
			ls.metadata.noteRenewal(time.Now())
			ls.setLease(leaseState{granted: true})
			ls.metadata.noteFrontier(ready.Frontier{Term: r.Term, Index: r.Index})
		case code == api.CodeNotReady || code == api.CodeBadRequest:
			// Only the leader's refusal revokes the lease. An unreachable leader does not.
			ls.metadata.noteRenewal(time.Time{})
			ls.setLease(leaseState{why: err.Error()})
		default:
			ls.setLeaseCause(err.Error())
		}
		if err == nil || (!errors.Is(err, errNoMetaLeader) && api.CodeOf(err) != api.CodeStaleOwner) {
			change = nil // only a change of leader justifies an early retry
		}
		if !sleep.OrWake(ctx, notify.UntilTick(leaseRenew), change) {
			break
		}
	}
	return nil
}

// awaitMeta waits until the metadata replica has caught up. It returns false if ctx ends first.
func (ls *Lease) awaitMeta(ctx context.Context) bool {
	ls.setLeaseCause("the metadata is not here yet")
	for !ls.metadata.metaCaughtUp() {
		if !sleep.For(ctx, 20*time.Millisecond) {
			return false
		}
	}
	return true
}

func (ls *Lease) setLease(s leaseState) {
	if s.granted && ls.fenced.Load() != nil {
		return // a grant that was in flight
	}
	ls.mu.Lock()
	was := ls.mu.lease
	ls.mu.lease = s
	ls.mu.Unlock()
	switch {
	case s.granted && !was.granted:
		ls.o.Log.Info("lease granted", "address", ls.request().Address)
	case !s.granted && s.why != was.why:
		ls.o.Log.Warn("no lease", "reason", s.why)
	}
	if s.granted != was.granted {
		ls.changed.Fire()
	}
}

// setLeaseCause updates the reason for a missing lease. It leaves a granted lease alone.
func (ls *Lease) setLeaseCause(why string) {
	ls.mu.Lock()
	s := ls.mu.lease
	ls.mu.Unlock()
	if !s.granted {
		s.why = why
		ls.setLease(s)
	}
}

func (ls *Lease) renewOnce(ctx context.Context) (wire.Renewal, error) {
	if why := ls.fenced.Load(); why != nil {
		return wire.Renewal{}, &api.Error{Code: api.CodeNotReady, Message: why.Message, Hint: why.Hint}
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	l := ls.request()
	leader := ls.metadata.leader()
	switch leader {
	case "":
		return wire.Renewal{}, errNoMetaLeader
	case ls.o.Node:
		return ls.grant(ctx, l)
	default:
		b, err := ls.peers.Ask(ctx, leader, wire.MethodRenew, wire.AppendLease(nil, &l))
		if err != nil {
			return wire.Renewal{}, err
		}
		return wire.DecodeRenewal(b)
	}
}

// Held reports whether this node has its lease. A renewal that was in flight does not
// restore a withdrawn one.
func (ls *Lease) Held() bool { return ls.granted() && !ls.withdrawn.Load() }

// granted reports whether the leader's last answer granted the lease.
func (ls *Lease) granted() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return ls.mu.lease.granted
}

// Waiting returns a message that explains why the node has no cluster or no lease, or "" if it has both.
func (ls *Lease) Waiting() string {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	switch {
	case !ls.Formed():
		return ls.boot.Waiting()
	case ls.withdrawn.Load():
		return "this run has withdrawn its lease, and gets no other before it starts again"
	case !ls.mu.lease.granted:
		return strings.Join(append([]string{ls.mu.lease.why}, ls.boot.Undelivered()...), "; ")
	}
	return ""
}

// Withdrawn reports whether this incarnation's lease is known to be withdrawn. It also checks the
// metadata, because the leader's response may be lost or late.
func (ls *Lease) Withdrawn() bool {
	if m, known := ls.View().Member(ls.o.Node); known && m.Left && m.Last == ls.o.Identity.Incarnation {
		ls.markWithdrawn()
	}
	return ls.withdrawn.Load()
}

func (ls *Lease) markWithdrawn() {
	if !ls.withdrawn.Swap(true) {
		close(ls.gone)
	}
}

// Gone returns a channel that is closed once the withdrawal is known. The incarnation must then end,
// even if it had cancelled its stop: it gets no other lease.
func (ls *Lease) Gone() <-chan struct{} { return ls.gone }

// ConfirmWithdrawn is like Withdrawn, but first tries to refresh the metadata. It cannot see a
// withdrawal that is still in flight.
func (ls *Lease) ConfirmWithdrawn(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, withdrawalCheckTimeout)
	defer cancel()
	if err := ls.metadata.Fresh(ctx); err != nil {
		ls.o.Log.WarnContext(ctx, "lease withdrawal could not be confirmed", "error", err)
	}
	return ls.Withdrawn()
}

// Withdraw ends this node's lease, unless AwaitStopApproval has done so. It is the node's last proposal.
func (ls *Lease) Withdraw(ctx context.Context) {
	if !ls.Formed() || ls.Withdrawn() {
		return
	}
	cmd := &wire.MetaCommand{Kind: wire.MetaWithdrawLease, ID: newID(), Incarnation: ls.o.Identity.Incarnation}
	if _, err := ls.metadata.propose(ctx, cmd); err != nil {
		ls.o.Log.WarnContext(ctx, "the lease could not be withdrawn: it will expire", "error", err)
	}
}
