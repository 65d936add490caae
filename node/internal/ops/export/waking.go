package export

import (
	"context"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/sleep"
)

const (
	// wakesPerSecond is the number of exports that a node may open in a second without knowing that its links carry
	// full-size packets. A table stays awake for about a second, and the heartbeats of about 200 tables fill a packet.
	wakesPerSecond = 20

	// probeLifetime is the time for which the result of a probe is used.
	probeLifetime = 5 * time.Second
)

// wakeLimit keeps a backup from waking so many tables that their heartbeats fill a packet, if the network would lose
// that packet. The loss would block the raft connection for good. On a healthy network, it only costs a probe.
type wakeLimit struct {
	linksCarryFullPackets func(context.Context) bool

	turn          chan struct{} // Its holder owns the fields below.
	secondBeganAt time.Time
	wakesInSecond int
	probedAt      time.Time
	isProbePassed bool
}

func newWakeLimit(linksCarryFullPackets func(context.Context) bool) *wakeLimit {
	return &wakeLimit{linksCarryFullPackets: linksCarryFullPackets, turn: make(chan struct{}, 1)}
}

// wait returns once one more table may be woken. It returns false if ctx ends first.
func (l *wakeLimit) wait(ctx context.Context) bool {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return false
	}

	isSecondUsedUp := l.wakesInSecond >= wakesPerSecond && time.Since(l.secondBeganAt) < time.Second
	if isSecondUsedUp && !l.passesProbe(ctx) && !sleep.For(ctx, time.Second-time.Since(l.secondBeganAt)) {
		return false
	}

	if time.Since(l.secondBeganAt) >= time.Second {
		l.secondBeganAt = time.Now()
		l.wakesInSecond = 0
	}
	l.wakesInSecond++
	return true
}

func (l *wakeLimit) passesProbe(ctx context.Context) bool {
	if time.Since(l.probedAt) >= probeLifetime {
		l.isProbePassed = l.linksCarryFullPackets(ctx)
		l.probedAt = time.Now()
	}
	return l.isProbePassed
}

// linksCarryFullPackets probes this node's links. A member that is not heard does not count, so a node that is down
// slows no backup.
func (ex *Exporter) linksCarryFullPackets(ctx context.Context) bool {
	peers := ex.o.Cluster.Peers
	reached := peers.ProbeLinks(ctx).Reached
	for _, member := range ex.o.Cluster.View().Members {
		if member.Node != ex.o.Node && peers.Heard(member.Node) && !slices.Contains(reached, member.Node) {
			return false
		}
	}
	return true
}

func errWakeLimit() error {
	return &api.Error{
		Code: api.CodeTooMany, Message: "exports are slowed down, because a link between the nodes has failed its probe",
		Hint: "`tidal status` names the link", RetryAfter: time.Second,
	}
}
