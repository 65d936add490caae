package cluster

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/place"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/sleep"
)

const (
	maxCaughtUpLag     = 1024                  // entries that a replica may lack and still count as caught up
	reconfigureTimeout = 5 * time.Second       // for one step
	reconfigurePoll    = 50 * time.Millisecond // between checks while replicas move
	maxConcurrentMoves = 4                     // tables that one node moves at once
)

// reconfigure moves the groups that this node leads towards the replicas that the metadata assigns. Each
// step follows from the current configuration, so a new leader continues an interrupted move.
func (pl *Placement) reconfigure(ctx context.Context) error {
	var seen *meta.View
	var moving []*wire.Table
	metaDone := metaCheckpoint{}
	for {
		change := pl.changed.Wait()
		delay := time.Second
		if v := pl.View(); v != seen {
			seen = v
			moving = movingTables(v)
		}
		if now := (metaCheckpoint{seen, pl.metadata.state.Load().Term}); pl.metadata.leads() && metaDone != now {
			if pl.reconfigureMeta(ctx, seen) {
				metaDone = now
			} else {
				change = nil
				delay = reconfigurePoll
			}
		}
		pl.waits.keep(func(id api.TableID) bool {
			if id == api.MetaGroup {
				return pl.metadata.leads() && metaDone.view != seen
			}
			t, exists := seen.Table(id)
			l, _ := pl.o.Tables.Local(id)
			return exists && t.Moving() && l.State.Owns
		})
		switch pl.reconfigureTables(ctx, moving) {
		case soon:
			change = nil
			delay = reconfigurePoll
		case waiting:
			change = nil // ignore changes: the wait may be long, and they may be frequent
		case idle:
		}
		if !sleep.OrWake(ctx, delay, change) {
			return nil
		}
	}
}

// metaCheckpoint identifies the view and term in which the metadata's configuration was last found complete.
type metaCheckpoint struct {
	view *meta.View
	term uint64
}

func movingTables(v *meta.View) []*wire.Table {
	var out []*wire.Table
	for _, t := range v.Tables {
		if t.Moving() {
			out = append(out, t)
		}
	}
	return out
}

// urgency determines the delay before the next check of moving tables.
type urgency int32

const (
	idle    urgency = iota // no owned table is moving
	waiting                // the moves wait for a node without a lease
	soon
)

// reconfigureTables takes the next step of each moving table that this node owns.
func (pl *Placement) reconfigureTables(ctx context.Context, moving []*wire.Table) urgency {
	if len(moving) == 0 {
		return idle
	}
	owned := map[api.TableID]bool{}
	for _, id := range pl.directory.Owned() {
		owned[id] = true
	}
	var g errgroup.Group
	g.SetLimit(maxConcurrentMoves)
	next := idle
	for _, t := range moving {
		if !owned[t.ID] {
			continue
		}
		next = max(next, waiting)
		if pl.learnersLive(t) {
			next = soon
		}
		g.Go(func() error {
			pl.reconfigureTable(ctx, t)
			return nil
		})
	}
	_ = g.Wait() // the functions return no errors
	return next
}

// learnersLive reports whether all incoming replicas are on nodes with a lease. This node counts as
// one: it gets its lease before its own metadata shows that.
func (pl *Placement) learnersLive(t *wire.Table) bool {
	for _, r := range t.Replicas {
		if _, live := pl.View().Lease(r.Node); !live && r.Node != pl.o.Node && !r.Voter && !r.Leaving {
			return false
		}
	}
	return true
}

// copying reports whether a table is being copied to live nodes. Another owner would start the
// snapshot again.
func (pl *Placement) copying(id api.TableID) bool {
	t, exists := pl.View().Table(id)
	if !exists {
		return false
	}
	_, to := t.Route()
	return len(to) > 0 && pl.learnersLive(t)
}

// reconfigureTable takes a table's next step, or records its configuration in the metadata.
func (pl *Placement) reconfigureTable(ctx context.Context, t *wire.Table) {
	ctx, cancel := context.WithTimeout(ctx, reconfigureTimeout)
	defer cancel()
	p, err := pl.o.Host.Progress(ctx, uint64(t.ID))
	if err != nil || !p.Owns {
		return
	}
	holders := pl.holders(t.ID)
	g := groupOf(&p, holders)
	g.WantTable(t)
	step := place.Next(g)
	pl.noteWait(t.ID, &p, &g, &step)
	if step.IsZero() || pl.metadata.Fresh(ctx) != nil {
		return
	}
	if now, _ := pl.View().Table(t.ID); now != t {
		return // the step was based on stale metadata
	}
	if step.Report {
		// A deposed owner's configuration may lack a replica that has become a voter since.
		if !pl.confirmLeadership(ctx, t.ID, p.Term) {
			return
		}
		if _, err := pl.metadata.propose(ctx, settleCommand(t.ID, &p)); err != nil {
			pl.o.Log.DebugContext(ctx, "configuration not recorded in the metadata", "table", t.Name, "error", err)
		}
		return
	}
	if step.HandOver {
		for _, to := range holders {
			pl.handOver(ctx, t.ID, to)
			if l, _ := pl.o.Tables.Local(t.ID); !l.State.Leads {
				return
			}
		}
		return
	}
	pl.stepTo(ctx, t.ID, &step)
}

// reconfigureMeta takes the meta group's next step, and reports whether there is none.
func (pl *Placement) reconfigureMeta(ctx context.Context, v *meta.View) bool {
	ctx, cancel := context.WithTimeout(ctx, reconfigureTimeout)
	defer cancel()
	p, err := pl.o.Host.Progress(ctx, uint64(api.MetaGroup))
	if err != nil || !p.Owns {
		return false
	}
	g := groupOf(&p, pl.metadata.successors())
	g.WantMembers(v.Members)
	step := place.Next(g)
	pl.noteWait(api.MetaGroup, &p, &g, &step)
	switch {
	case v != pl.View(): // v may be from before this node led
	case step.Report:
		// Never forwarded: another leader may have changed the configuration.
		if _, err := pl.metadata.proposeAsLeader(ctx, settleCommand(api.MetaGroup, &p)); err != nil {
			pl.o.Log.DebugContext(ctx, "metadata voters not recorded", "error", err)
		}
	case step.HandOver:
		pl.metadata.transferLeadership(ctx)
	case step.IsZero():
		return g.Reached()
	default:
		pl.stepTo(ctx, api.MetaGroup, &step)
	}
	return false
}

// groupOf converts raft progress to a place.Group without a target. successors are the nodes that a
// hand-over would try.
func groupOf(p *rafthost.Progress, successors []string) place.Group {
	g := place.Group{
		Leader: p.Replica, Voters: p.Conf.Voters, Learners: p.Conf.Learners, Joint: p.Conf.Joint, Applied: p.Applied, Settled: p.Conf.Settled,
	}
	for _, x := range p.Peers {
		if x.Active && x.Match > 0 && x.Match+maxCaughtUpLag >= p.Last {
			g.CaughtUp = append(g.CaughtUp, x.Replica)
		}
		if !slices.Contains(successors, x.Node) {
			g.Unfit = append(g.Unfit, x.Replica)
		}
	}
	return g
}

// confirmLeadership reports whether a quorum confirms that this node leads a group in a term.
func (pl *Placement) confirmLeadership(ctx context.Context, id api.TableID, term uint64) bool {
	if pl.o.Host.ReadIndex(ctx, uint64(id)) != nil {
		return false
	}
	p, err := pl.o.Host.Progress(ctx, uint64(id))
	return err == nil && p.Owns && p.Term == term
}

// settleCommand returns the command that records a group's configuration.
func settleCommand(id api.TableID, p *rafthost.Progress) *wire.MetaCommand {
	return &wire.MetaCommand{
		Kind: wire.MetaSettleTable, ID: newID(), Table: id, Index: p.Applied, Voters: p.Conf.Voters, Learners: p.Conf.Learners,
	}
}

// stepTo changes a group's configuration by one step.
func (pl *Placement) stepTo(ctx context.Context, id api.TableID, step *place.Step) {
	var changes []rafthost.Change
	if step.AddLearner != 0 {
		changes = append(changes, rafthost.Change{Kind: rafthost.AddLearner, Replica: step.AddLearner})
	}
	for _, id := range step.AddVoters {
		changes = append(changes, rafthost.Change{Kind: rafthost.AddVoter, Replica: id})
	}
	for _, id := range step.Demote {
		changes = append(changes, rafthost.Change{Kind: rafthost.AddLearner, Replica: id})
	}
	for _, id := range step.Remove {
		changes = append(changes, rafthost.Change{Kind: rafthost.RemoveReplica, Replica: id})
	}
	if len(changes) == 0 {
		return
	}
	name := ""
	if t, ok := pl.View().Table(id); ok {
		name = t.Name
	}
	if err := pl.o.Host.ChangeConf(ctx, uint64(id), changes); err != nil {
		pl.o.Log.DebugContext(ctx, "configuration not changed", "group", uint64(id), "table", name, "error", err)
		return
	}
	pl.o.Log.InfoContext(ctx, "configuration changed", "group", uint64(id), "table", name,
		"learner", step.AddLearner, "voters", step.AddVoters, "demoted", step.Demote, "removed", step.Remove)
}
