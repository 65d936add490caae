package cluster

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
)

// Up handles a new connection with a peer. It voids the ownership announcements of the peer's older incarnations.
func (c *Cluster) Up(remote wire.Hello) {
	c.Roster.progress.Hello(&remote, time.Now())
	c.Gate.refusals.admit(remote.Incarnation)
	c.Roster.versions.Store(remote.Incarnation.Node, remote.Version)
	if c.Roster.addresses.Announce(&remote) {
		c.Roster.updatePeers()
	}
	if c.directory.SetDisk(remote.Incarnation.Node, remote.Disk) {
		c.Peers.detector.Replaced(remote.Incarnation.Node)
		c.o.Host.Replaced(remote.Incarnation.Node)
	}
	c.Peers.detector.Hello(remote.Incarnation)
	if c.directory.DropOlder(remote.Incarnation.Node, remote.Incarnation) {
		c.changed.Fire()
	}
}

// Down handles the end of a connection; refused means that the redial found no listener. Ownership
// announcements remain until a newer incarnation or another owner replaces them.
func (c *Cluster) Down(node string, inc api.Incarnation, refused bool, why error) {
	c.o.Log.Debug("peer connection ended", "peer", node, "peer_incarnation", inc.String(), "reason", why)
	c.o.Host.Unreachable(node)
	if refused {
		c.Peers.detector.Refused(inc)
	}
	c.changed.Fire()
}

// Heartbeat handles a peer's heartbeat.
func (c *Cluster) Heartbeat(from api.Incarnation, hb *wire.Heartbeat) {
	c.Roster.NotePass(from, hb.Pass)
	changed := c.Peers.detector.Heartbeat(from, hb)
	if c.directory.Heartbeat(from, hb) || changed {
		c.changed.Fire()
	}
	c.Peers.quarantined.set(from.Node, hb.Quarantined, len(hb.Quarantined) == 0)
	c.Peers.dedup.set(from.Node, dedupState{made: hb.DedupFullMade, keyed: hb.DedupFullKeyed}, !hb.DedupFullMade && !hb.DedupFullKeyed)
	c.Peers.backlogs.set(from.Node, true, !hb.Backlog)
	c.Peers.noteHeadroom(from.Node, hb)
	if others, changed := c.Peers.fullDisks.setPeer(from.Node, hb.DiskFull); changed {
		c.o.Host.SetFullPeers(others)
		c.changed.Fire()
	}
}

// Beat returns the next heartbeat for a peer. A connection's first heartbeat is full, and makes the
// host announce the frontier of each group that it leads.
func (c *Cluster) Beat(peer string, full bool) *wire.Heartbeat {
	if full {
		c.o.Host.PeerConnected(peer)
	}
	c.Peers.connected.set(peer, time.Now(), false)
	hb := &wire.Heartbeat{
		Pass: c.reportedPass(), Full: full, Hears: c.Peers.detector.Up(), Age: c.o.Host.Idle(), DiskFull: c.Peers.fullDisks.own.Load(),
		DedupFullMade: c.o.DedupFull(false), DedupFullKeyed: c.o.DedupFull(true), Quarantined: c.o.Quarantined(),
	}
	if c.View().Level >= wire.LoadLevel {
		hb.Backlog = c.o.DB.Load() >= store.LoadBusy
		hb.Overloaded = c.Peers.detector.Overloaded()
		hb.Headroom = new(c.o.Headroom())
	}
	c.directory.FillHeartbeat(peer, hb, func(id api.TableID) uint64 {
		l, _ := c.o.Tables.Local(id)
		return l.Commit
	})
	return hb
}

// Handler answers one method of the calls between members.
type Handler func(ctx context.Context, payload []byte) ([]byte, error)

// Handle registers the handler of a method. It must be called before Run.
func (c *Cluster) Handle(method wire.Method, h Handler) { c.handlers[method] = h }

// Call dispatches a peer's call.
func (c *Cluster) Call(ctx context.Context, from wire.Hello, method wire.Method, payload []byte) ([]byte, error) {
	switch method { //nolint:exhaustive // the others are answered below, or by the router
	case wire.MethodFormProbe:
		return c.boot.AnswerProbe(payload)
	case wire.MethodFormAccept:
		return nil, c.boot.Accept(from, payload)
	case wire.MethodFound:
		return c.boot.AnswerFound(ctx, payload)
	case wire.MethodJoin:
		return c.Gate.answerJoin(ctx, from, payload)
	}
	if from.ClusterID.IsZero() || !c.Formed() {
		return nil, apierr.Forbidden("node %s or node %s does not belong to a cluster yet", c.o.Node, from.Incarnation.Node)
	}
	switch method { //nolint:exhaustive // the others are answered above, or by the router
	case wire.MethodPropose:
		return c.Metadata.answerPropose(ctx, payload)
	case wire.MethodRenew:
		return c.Lease.answerRenew(ctx, from, payload)
	case wire.MethodProve:
		l, err := wire.DecodeLease(payload)
		if err != nil {
			return nil, err
		}
		return nil, c.Lease.dialProof(ctx, &l)
	case wire.MethodReleased:
		return nil, c.Drain.answerReleased(ctx, from.Incarnation.Node, payload)
	case wire.MethodWithdraw:
		return nil, c.Drain.approveStop(ctx, from.Incarnation)
	case wire.MethodLinks:
		return c.Peers.answerLinks(ctx, payload)
	case wire.MethodRelayOrder:
		return c.Peers.answerRelayOrder(ctx, payload)
	case wire.MethodRoster:
		return c.Metadata.answerRoster(), nil
	case wire.MethodMetaRead:
		return c.Metadata.answerMetaRead(ctx, payload)
	case wire.MethodHandOver:
		return c.Placement.answerHandOver(ctx, payload)
	case wire.MethodConfs:
		return c.Metadata.answerConfs(ctx, payload)
	}
	if h := c.handlers[method]; h != nil {
		return h(ctx, payload)
	}
	return nil, apierr.BadRequest("node %s does not know method %d", c.o.Node, method)
}
