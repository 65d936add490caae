package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/place"
	"tidal/node/internal/raft/rafthost"
)

// moveWaits tracks what the moves of this node's groups wait for, and since when.
type moveWaits struct {
	mu sync.Mutex
	of map[api.TableID]moveWait
}

type moveWait struct {
	what, receiver string
	stage          string    // the configuration, its record and its goal; a change is progress
	lag            uint64    // entries that the awaited replica lacks; a new minimum is progress
	since          time.Time // of the last progress
}

func (m *moveWaits) note(id api.TableID, w moveWait, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w.since = now
	if old, known := m.of[id]; known && old.stage == w.stage && old.lag <= w.lag {
		w.since = old.since
		w.lag = old.lag
	}
	m.of[id] = w
}

// keep forgets the groups for which pending is false.
func (m *moveWaits) keep(pending func(api.TableID) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.of, func(id api.TableID, _ moveWait) bool { return !pending(id) })
}

// Waits reports on each move that this node carries out.
func (pl *Placement) Waits() []wire.MoveWait {
	pl.waits.mu.Lock()
	defer pl.waits.mu.Unlock()
	out := make([]wire.MoveWait, 0, len(pl.waits.of))
	for id, w := range pl.waits.of {
		out = append(out, wire.MoveWait{Table: id, For: time.Since(w.since), What: w.what, Receiver: w.receiver})
	}
	return out
}

// noteWait records what a group's next step, or the lack of one, waits for.
func (pl *Placement) noteWait(id api.TableID, p *rafthost.Progress, g *place.Group, step *place.Step) {
	w := moveWait{stage: fmt.Sprint(g.Voters, g.Learners, g.Joint, g.Record, g.WantVoters)}
	learner := slices.IndexFunc(p.Peers, func(x rafthost.Peer) bool {
		return slices.Contains(g.Learners, x.Replica) && slices.Contains(g.WantVoters, x.Replica) && !slices.Contains(g.CaughtUp, x.Replica)
	})
	switch {
	case step.Report:
		w.what = "the metadata to record its new voters"
	case step.HandOver:
		w.what = "node " + pl.o.Node + " to hand it over" + pl.voterStates(id, p, g)
	case !step.IsZero() || g.Joint || !g.Settled:
		w.what = "a quorum to commit the change of its replicas" + pl.voterStates(id, p, g)
	case learner >= 0:
		x := &p.Peers[learner]
		w.lag = p.Last - x.Match
		w.what = "its replica on node " + x.Node + ", which " + pl.replicaState(id, x, p.Last)
		if x.Match == 0 && pl.peers.up(x.Node) {
			w.receiver = x.Node
		}
	case !slices.Contains(g.WantVoters, g.Leader):
		w.what = "a voter that can take it over from node " + pl.o.Node + pl.voterStates(id, p, g)
	default:
		w.what = "a majority of its remaining voters to catch up" + pl.voterStates(id, p, g)
	}
	pl.waits.note(id, w, time.Now())
}

// voterStates lists the voters that are behind or cannot take over, after a colon, or returns "".
func (pl *Placement) voterStates(id api.TableID, p *rafthost.Progress, g *place.Group) string {
	var states []string
	for i := range p.Peers {
		x := &p.Peers[i]
		unfit := slices.Contains(g.Unfit, x.Replica) && slices.Contains(g.WantVoters, x.Replica)
		if x.Voter && (unfit || !slices.Contains(g.CaughtUp, x.Replica) || pl.peers.DiskFull(x.Node)) {
			states = append(states, "node "+x.Node+" "+pl.replicaState(id, x, p.Last))
		}
	}
	if len(states) == 0 {
		return ""
	}
	slices.Sort(states)
	return ": " + strings.Join(states, ", ")
}

// replicaState describes the likeliest reason that a replica holds a move up. last is the leader's last index.
func (pl *Placement) replicaState(id api.TableID, x *rafthost.Peer, last uint64) string {
	l, live := pl.View().Lease(x.Node)
	switch {
	case pl.peers.Detour(x.Node) != "":
		return "has no link to node " + pl.o.Node
	case pl.peers.Stalled(x.Node):
		return "is stalled"
	case !pl.peers.up(x.Node):
		return "is down"
	case !live:
		return "has no lease"
	case pl.peers.DiskFull(x.Node):
		return "has a full disk"
	case pl.peers.IsQuarantined(id, x.Node):
		return "has a quarantined replica"
	case x.Match == 0:
		return "has not received a copy"
	case l.Draining && x.Voter:
		return "is draining"
	case !x.Active:
		return "does not answer"
	}
	return fmt.Sprintf("lacks %d log entries", last-x.Match)
}
