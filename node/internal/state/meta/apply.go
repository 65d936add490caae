package meta

import (
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Result is the outcome of applying an entry.
type Result struct {
	ID      api.RequestID // the command's id; zero for raft's empty entries
	Answer  wire.MetaAnswer
	Changes []Change // to store with the entry's index; none if nothing changed
	// Withdrawn is the incarnation that gave up its lease; zero: none.
	Withdrawn api.Incarnation
}

// draft is a copy of the view that one command modifies, with the records to store.
type draft struct {
	View
	changes []Change
}

func (d *draft) record(c Change) { d.changes = append(d.changes, c) }

// Apply applies one entry. An error is fatal to the replica: the command is corrupt or from a later
// release. A refused command is not an error; the refusal is in Result.Answer.
func (s *State) Apply(index uint64, cmd []byte) (Result, error) {
	if len(cmd) == 0 {
		return Result{}, nil
	}
	c, err := wire.DecodeMetaCommand(cmd)
	if err != nil {
		return Result{}, fmt.Errorf("meta entry %d: %w", index, err)
	}
	d := &draft{View: *s.v}
	answer := d.executeGuarded(&c)
	if len(d.changes) > 0 {
		d.Index = index
		v := d.View
		s.v = &v
	}
	r := Result{ID: c.ID, Answer: answer, Changes: d.changes}
	if c.Kind == wire.MetaWithdrawLease && len(d.changes) > 0 {
		r.Withdrawn = c.Incarnation
	}
	return r, nil
}

// Try returns the view that a command would lead to, or the command's refusal. The view is v itself if
// the command changes nothing.
func (v *View) Try(c *wire.MetaCommand) (*View, error) {
	d := &draft{View: *v}
	answer := d.executeGuarded(c)
	if len(d.changes) == 0 {
		return v, answer.Err()
	}
	return &d.View, answer.Err()
}

func (d *draft) execute(c *wire.MetaCommand) wire.MetaAnswer {
	switch c.Kind {
	case wire.MetaGrantLease:
		return d.grantLease(c.Lease)
	case wire.MetaDrainLease:
		return d.drainLease(c.Incarnation, c.Draining)
	case wire.MetaExpireLease:
		return d.expireLease(c.Incarnation)
	case wire.MetaWithdrawLease:
		return d.withdrawLease(c.Incarnation)
	case wire.MetaCreateTable, wire.MetaCreateHistoryTable, wire.MetaCreateClosedTable:
		return d.createTable(c)
	case wire.MetaSetHistory:
		return d.setHistory(c)
	case wire.MetaSetLimits:
		return d.setLimits(c)
	case wire.MetaSetZones:
		return d.setZones(c)
	case wire.MetaSetRestoreMark:
		return d.setRestoreMark(c)
	case wire.MetaSetDefaults:
		return d.setDefaults(&c.Defaults)
	case wire.MetaSetReadOnly:
		return d.setReadOnly(c)
	case wire.MetaReach:
		return d.reach(c.Reached)
	case wire.MetaReserve:
		return d.reserve(c.Reached)
	case wire.MetaSetAccess:
		return d.setAccess(c.ID, &c.Access)
	case wire.MetaDropTable:
		return d.deleteTable(c.Table)
	case wire.MetaAdmitNode:
		return d.admit(c)
	case wire.MetaReplaceDisk:
		return d.replaceDisk(c.Node)
	case wire.MetaMoveReplica:
		return d.moveReplica(c)
	case wire.MetaSettleTable:
		return d.settle(c)
	case wire.MetaChangeRoll:
		return d.changeRoll(c.ID, &c.Roll)
	case wire.MetaRevoke, wire.MetaRevokeKey:
		return d.revokeOnRequest(c.Revocation)
	case wire.MetaKeys:
		return d.changeKeys(&c.Keys)
	case wire.MetaRegistry:
		return d.changeRegistry(&c.Registry)
	case wire.MetaRotate:
		return d.rotate(c)
	case wire.MetaNoteDisk:
		return d.recordDiskProgress(c.Seen)
	case wire.MetaRaiseLevel:
		return d.raiseLevel(c.Level)
	default:
		return d.executeScale(c)
	}
}

// executeScale dispatches the commands of wire.LevelScale.
func (d *draft) executeScale(c *wire.MetaCommand) wire.MetaAnswer {
	switch c.Kind {
	case wire.MetaPlaceReplicas:
		return d.applyPlanned(c, d.placeReplicas)
	case wire.MetaSetVoters:
		return d.applyPlanned(c, d.setVoters)
	case wire.MetaRemoveNodes:
		return d.applyPlanned(c, d.removeNodes)
	case wire.MetaKeepNodes:
		return d.applyPlanned(c, d.keepNodes)
	case wire.MetaRetireNodes:
		return d.applyPlanned(c, d.retireNodes)
	case wire.MetaForgetNodes:
		return d.applyPlanned(c, d.forgetNodes)
	case wire.MetaSetBalancing:
		return d.applyPlanned(c, d.setBalancing)
	default:
		return refuse("command %s is not known", c.Kind) // unreachable: the decoder rejects unknown kinds
	}
}

func refuse(format string, args ...any) wire.MetaAnswer {
	return wire.MetaAnswer{Code: api.CodeBadRequest, Message: fmt.Sprintf(format, args...)}
}

// grantLease grants an incarnation its lease, or updates the lease's details.
func (d *draft) grantLease(l wire.Lease) wire.MetaAnswer {
	inc := l.Incarnation
	m, known := d.Member(inc.Node)
	switch {
	case !known:
		return refuse("node %s is not a member of this cluster", inc.Node)
	case m.Disk.IsZero():
		return refuse("the disk of node %s is being replaced: it must come back with an empty one, not with %s", inc.Node, l.Disk)
	case m.Disk != l.Disk:
		return refuse("node %s is known here with disk %s, not %s: its data was replaced", inc.Node, m.Disk, l.Disk)
	case inc.Start < m.Last.Start:
		return refuse("%s is older than %s, which ran before: this disk went back in time", inc, m.Last)
	case inc.Start == m.Last.Start && inc != m.Last && !m.Last.IsZero():
		return refuse("%s has the start number of %s: one of the two runs on a copy of the disk", inc, m.Last)
	case inc == m.Last && m.Left:
		return refuse("%s has withdrawn its lease: it must restart to get another", inc)
	case !l.Levels.Speaks(d.Level):
		e := LevelError(inc.Node, l.Version, l.Levels, d.Level)
		return refuse("%s: %s", e.Message, e.Hint)
	}
	old, held := d.Lease(inc.Node)
	if held && old.Incarnation == inc {
		l.Draining = l.Draining || old.Draining // a grant that was sent twice does not end a drain
		l.Crashed = old.Crashed
		if old == l {
			return wire.MetaAnswer{}
		}
	} else {
		l.Crashed = !m.Last.IsZero() && !m.Left
	}
	d.record(d.putLease(l))
	next := m
	next.Address = l.Address
	next.Zone = l.Zone
	next.Last = inc
	next.Left = false
	next.Levels = l.Levels
	if next != m {
		d.record(d.putMember(next))
	}
	return wire.MetaAnswer{Changed: true}
}

func (d *draft) drainLease(inc api.Incarnation, draining bool) wire.MetaAnswer {
	l, held := d.Lease(inc.Node)
	if !held || l.Incarnation != inc || l.Draining == draining {
		return wire.MetaAnswer{}
	}
	l.Draining = draining
	d.record(d.putLease(l))
	return wire.MetaAnswer{Changed: true}
}

// expireLease drops a lease. Its incarnation may be granted another.
func (d *draft) expireLease(inc api.Incarnation) wire.MetaAnswer {
	l, held := d.Lease(inc.Node)
	if !held || l.Incarnation != inc {
		return wire.MetaAnswer{}
	}
	d.record(d.dropLease(inc.Node))
	return wire.MetaAnswer{Changed: true}
}

// withdrawLease drops the lease of a stopping incarnation and bars it from another, so that a delayed
// grant cannot make a stopped node appear live.
func (d *draft) withdrawLease(inc api.Incarnation) wire.MetaAnswer {
	answer := d.expireLease(inc)
	if m, known := d.Member(inc.Node); known && m.Last == inc && !m.Left {
		m.Left = true
		d.record(d.putMember(m))
		answer.Changed = true
	}
	return answer
}

func (d *draft) createTable(c *wire.MetaCommand) wire.MetaAnswer {
	if t, exists := d.TableNamed(c.Name); exists {
		if c.Restore.Closed && c.Restore != t.Restore {
			return wire.MetaAnswer{Code: api.CodeTableExists, Message: "table " + c.Name + " exists, and is not closed for this restore"}
		}
		if c.History.On && c.History != t.History {
			return otherHistory(t, c.History)
		}
		if c.Wanted == 0 || c.Wanted == t.Wanted || c.Wanted == t.Stays() {
			return wire.MetaAnswer{Table: t.ID}
		}
		return wire.MetaAnswer{
			Code:    api.CodeTableExists,
			Message: fmt.Sprintf("table %s exists with %d replicas, not %d", c.Name, t.Stays(), c.Wanted),
		}
	}
	if err := api.CheckTable(c.Name); err != nil {
		return refuse("table name %q is not a table name", c.Name)
	}
	if len(c.Nodes) == 0 || len(c.Nodes) > api.MaxReplicas || (c.Wanted != 0 && c.Wanted != len(c.Nodes)) {
		return refuse("table %s: %d nodes for %d replicas", c.Name, len(c.Nodes), c.Wanted)
	}
	t := &wire.Table{ID: api.TableID(d.NextTable), Name: c.Name, Wanted: c.Wanted, History: c.History}
	for i, node := range c.Nodes {
		if m, known := d.Member(node); !known || m.Retired {
			return refuse("table %s: node %s is not a member of this cluster", c.Name, node)
		}
		if slices.Contains(c.Nodes[:i], node) {
			return refuse("table %s: node %s is named twice", c.Name, node)
		}
		id := d.NextReplica + uint64(i)
		t.First = append(t.First, id)
		t.Replicas = append(t.Replicas, wire.Replica{Node: node, ID: id, Voter: true})
	}
	t.Restore = c.Restore
	t.Start = d.reachedBy(t.Name)
	d.forgetReached(t.Name)
	d.NextTable++
	d.NextReplica += uint64(len(t.Replicas))
	d.record(d.putTable(t))
	d.record(Change{Key: []byte(keyNextTable), Value: appendCounter(d.NextTable)})
	d.record(Change{Key: []byte(keyNextReplica), Value: appendCounter(d.NextReplica)})
	return wire.MetaAnswer{Changed: true, Table: t.ID}
}

func (d *draft) deleteTable(id api.TableID) wire.MetaAnswer {
	t, exists := d.Table(id)
	if !exists {
		return wire.MetaAnswer{Table: id}
	}
	d.record(d.dropTable(t))
	d.remember(api.Reached{Table: t.Name, Revision: t.Ceiling()})
	return wire.MetaAnswer{Changed: true, Table: id}
}
