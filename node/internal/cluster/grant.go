package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/defects"
)

// renewals holds each lease's last renewal, on the meta leader's monotonic clock and in memory only.
type renewals struct {
	mu      sync.Mutex
	renewed map[api.Incarnation]time.Time
	checked time.Time // time of the last call of expired
}

// reset treats every lease as just renewed, since a new leader knows no renewal times.
func (l *renewals) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewed = map[api.Incarnation]time.Time{}
	l.checked = time.Time{}
}

func (l *renewals) renew(inc api.Incarnation, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.renewed != nil {
		l.renewed[inc] = now
	}
}

// expired returns the leases that have expired. Time in which this process was suspended does not count.
func (l *renewals) expired(held []wire.Lease, now time.Time) []api.Incarnation {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.renewed == nil {
		return nil
	}
	gap := time.Duration(0)
	if !l.checked.IsZero() && now.Sub(l.checked) > leaseRenew {
		gap = now.Sub(l.checked)
	}
	l.checked = now
	var out []api.Incarnation
	for _, lease := range held {
		at, known := l.renewed[lease.Incarnation]
		if !known {
			at = now
		}
		at = at.Add(gap)
		l.renewed[lease.Incarnation] = at
		if now.Sub(at) > leaseTTL+leaseSkew {
			out = append(out, lease.Incarnation)
		}
	}
	return out
}

// remaining returns the time until a lease expires.
func (l *renewals) remaining(inc api.Incarnation, now time.Time) (time.Duration, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at, known := l.renewed[inc]
	return max(0, leaseTTL+leaseSkew-now.Sub(at)), known
}

// expireLeases ends leases that are not renewed, while this node leads.
func (ls *Lease) expireLeases(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-notify.Tick(250 * time.Millisecond):
		}
		if !ls.metadata.leads() {
			continue
		}
		for _, inc := range ls.renewals.expired(ls.View().Leases, time.Now()) {
			ls.o.Log.WarnContext(ctx, "lease expired", "lease", inc.String())
			cmd := &wire.MetaCommand{Kind: wire.MetaExpireLease, ID: newID(), Incarnation: inc}
			if _, err := ls.metadata.proposeAsLeader(ctx, cmd); err != nil {
				ls.o.Log.WarnContext(ctx, "lease could not be ended", "lease", inc.String(), "error", err)
			}
		}
		ls.recordDisks(ctx)
	}
}

// grant renews a lease as the meta group's leader, or grants it once its address
// is proven.
func (ls *Lease) grant(ctx context.Context, l wire.Lease) (wire.Renewal, error) {
	if !ls.metadata.leads() {
		return wire.Renewal{}, ls.metadata.notMetaLeader()
	}
	inc := l.Incarnation
	held, ok := ls.View().Lease(inc.Node)
	if !ok || held.Incarnation != inc || held.Address != l.Address {
		if err := ls.prove(ctx, l); err != nil {
			return wire.Renewal{}, err
		}
		if err := ls.closeNewCluster(ctx); err != nil {
			return wire.Renewal{}, err
		}
		a, err := ls.metadata.proposeAsLeader(ctx, &wire.MetaCommand{Kind: wire.MetaGrantLease, ID: newID(), Lease: l})
		if err == nil {
			err = a.Err()
		}
		if err != nil {
			return wire.Renewal{}, err
		}
	}
	ls.renewals.renew(inc, time.Now())
	return wire.Renewal{Term: ls.metadata.state.Load().Term, Index: ls.metadata.gauge.Commit.Load()}, nil
}

// closeNewCluster sets `access default none` before the first lease of a cluster, and so before any node serves. It is
// an ordinary command and no part of the genesis, which every release must derive alike from the formation. A recovered
// cluster gets the default of its predecessor instead.
func (ls *Lease) closeNewCluster(ctx context.Context) error {
	view := ls.View()
	hasServed := slices.ContainsFunc(view.Members, func(m wire.Member) bool { return !m.Last.IsZero() })
	isRecovered := !ls.o.Predecessor.IsZero()
	if hasServed || isRecovered || view.Defaults.NoAccess || view.Level < wire.Level4 {
		return nil
	}

	closing := &wire.MetaCommand{Kind: wire.MetaSetDefaults, ID: newID(), Defaults: api.DefaultsChange{NoAccess: new(true)}}
	answer, err := ls.metadata.proposeAsLeader(ctx, closing)
	if err != nil {
		return err
	}
	return answer.Err()
}

// prove verifies that a lease's incarnation answers at its address. The leader dials the address, or
// asks a peer to do so for the leader's own lease.
func (ls *Lease) prove(ctx context.Context, l wire.Lease) error {
	if defects.On(ls.o.NoAddressProof) {
		return nil
	}
	if l.Incarnation.Node != ls.o.Node || len(ls.View().Members) == 1 {
		return ls.dialProof(ctx, &l)
	}
	last := errors.New("no peer is reachable")
	for _, m := range ls.View().Members {
		if m.Node == ls.o.Node || !ls.peers.inContact(m.Node) {
			continue // a frozen peer would use up the time to ask another
		}
		_, err := ls.peers.Ask(ctx, m.Node, wire.MethodProve, wire.AppendLease(nil, &l))
		if err == nil || api.CodeOf(err) == api.CodeNotReady {
			return err
		}
		last = err
	}
	return &api.Error{
		Code:    api.CodeNotReady,
		Message: fmt.Sprintf("no other node could be asked to dial %s: %v", l.Address, last),
	}
}

func (ls *Lease) dialProof(ctx context.Context, l *wire.Lease) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	remote, _, err := ls.o.Net.CallAddress(ctx, l.Address, 0, nil)
	lookup, isLookup := errors.AsType[*net.DNSError](err)
	switch {
	case isLookup && !lookup.IsNotFound:
		return &api.Error{
			Code:    api.CodeNotReady,
			Message: fmt.Sprintf("node %s cannot look up the address %s of node %s: %v", ls.o.Node, l.Address, l.Incarnation.Node, lookup),
			Hint:    "if this lasts, check the nameservers of node " + ls.o.Node,
		}
	case err != nil:
		return &api.Error{
			Code:    api.CodeNotReady,
			Message: fmt.Sprintf("the address %s of node %s does not answer node %s: %v", l.Address, l.Incarnation.Node, ls.o.Node, err),
			Hint:    "set node.advertise to an address that the other nodes reach",
		}
	case remote.Incarnation != l.Incarnation:
		return &api.Error{
			Code:    api.CodeNotReady,
			Message: fmt.Sprintf("at the address %s of %s, node %s met %s", l.Address, l.Incarnation, ls.o.Node, remote.Incarnation),
			Hint:    "set node.advertise to this node's own address",
		}
	}
	return nil
}

func (ls *Lease) answerRenew(ctx context.Context, from wire.Hello, payload []byte) ([]byte, error) {
	l, err := wire.DecodeLease(payload)
	if err != nil {
		return nil, err
	}
	if l.Incarnation != from.Incarnation || l.Disk != from.Disk {
		return nil, apierr.Forbidden("%s asked for the lease of %s", from.Incarnation, l.Incarnation)
	}
	r, err := ls.grant(ctx, l)
	if err != nil {
		return nil, err
	}
	return wire.AppendRenewal(nil, r), nil
}

// recordEveryPasses is the number of synced passes by which a running disk may be ahead of the metadata's
// record. An idle disk makes no passes and so causes no entries.
const recordEveryPasses = 4096

// recordDisks writes the progress of the members' disks to the metadata. It runs on the leader.
func (ls *Lease) recordDisks(ctx context.Context) {
	v := ls.View()
	for _, m := range v.Members {
		s := ls.roster.diskProgress(m.Node, m.Disk)
		if m.Node == ls.o.Node {
			s = wire.Sighting{Disk: ls.o.Identity.Disk, Incarnation: ls.o.Identity.Incarnation, Pass: ls.reportedPass(), At: time.Now()}
		}
		_, leased := v.Lease(m.Node)
		if !worthRecording(v, s, leased || m.Node == ls.o.Node || ls.peers.inContact(m.Node)) {
			continue
		}
		if _, err := ls.metadata.proposeAsLeader(ctx, &wire.MetaCommand{Kind: wire.MetaNoteDisk, ID: newID(), Seen: s}); err != nil {
			ls.o.Log.DebugContext(ctx, "disk progress not recorded", "peer", m.Node, "error", err)
		}
	}
}

// worthRecording reports whether to record a disk's progress: rarely while its node runs, and
// immediately once the node is gone.
func worthRecording(v *meta.View, s wire.Sighting, running bool) bool {
	if s.Incarnation.IsZero() || s.Pass == 0 {
		return false
	}
	noted, _ := v.Seen(s.Incarnation.Node)
	ahead := uint64(0)
	if noted.Disk == s.Disk {
		ahead = noted.Pass
	}
	if running {
		return s.Pass >= ahead+recordEveryPasses
	}
	return s.Pass > ahead
}
