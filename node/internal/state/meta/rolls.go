package meta

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// keepRolls is the number of rolls kept, and rollNodes the limit on the nodes of one roll.
const (
	keepRolls = 20
	rollNodes = 256
)

func rollID(r *wire.Roll) uint64          { return r.ID }
func rollNodeName(n wire.RollNode) string { return n.Node }

func rollKey(id uint64) string { return prefixRoll + fmt.Sprintf("%016x", id) }

// Roll returns the roll with that id.
func (v *View) Roll(id uint64) (*wire.Roll, bool) { return find(v.Rolls, id, rollID) }

// LastRoll returns the newest roll, the only one that can hold the lock, or nil.
func (v *View) LastRoll() *wire.Roll {
	if len(v.Rolls) == 0 {
		return nil
	}
	return v.Rolls[len(v.Rolls)-1]
}

func (v *View) putRoll(r wire.Roll) Change {
	v.Rolls = put(v.Rolls, &r, rollID)
	return Change{Key: []byte(rollKey(r.ID)), Value: wire.AppendRoll(nil, &r)}
}

func (v *View) putRollNode(id uint64, n wire.RollNode) Change {
	r := wire.Roll{ID: id} // the node's record may be loaded first
	if known, ok := v.Roll(id); ok {
		r = *known
	}
	r.Nodes = put(r.Nodes, n, rollNodeName)
	v.Rolls = put(v.Rolls, &r, rollID)
	return Change{Key: []byte(rollKey(id) + "/" + n.Node), Value: wire.AppendRollNode(nil, &n)}
}

func (v *View) loadRoll(key string, value []byte) error {
	hex, node, ofNode := strings.Cut(key, "/")
	id, err := strconv.ParseUint(hex, 16, 64)
	if err != nil {
		return fmt.Errorf("the roll's number: %w", err)
	}
	if ofNode {
		var n wire.RollNode
		n, err = wire.DecodeRollNode(value)
		n.Node = node
		v.putRollNode(id, n)
		return err
	}
	r, err := wire.DecodeRoll(value)
	if known, ok := v.Roll(id); ok {
		r.Nodes = known.Nodes
	}
	v.putRoll(r)
	return err
}

// changeRoll applies a roll command. Commands carry an epoch, which locks out the roll's previous holder.
func (d *draft) changeRoll(id api.RequestID, c *wire.RollCommand) wire.MetaAnswer {
	if c.Action == api.RollStart {
		return d.startRoll(id, c)
	}
	r := d.LastRoll()
	if known, ok := d.Roll(c.Roll); !ok || r != known {
		if !ok {
			return wire.MetaAnswer{Code: api.CodeRollNotFound, Message: fmt.Sprintf("there is no roll %d", c.Roll)}
		}
		return conflict("roll %d is over: roll %d came after it", c.Roll, r.ID)
	}
	switch c.Action { //nolint:exhaustive // a start is handled above, and a renewal is never proposed
	case api.RollTake:
		return d.takeRoll(id, r, c)
	case api.RollNote:
		return d.noteRoll(r, c)
	case api.RollEnd:
		return d.endRoll(r, c)
	case api.RollAsk:
		return d.askRoll(r, c)
	case api.RollUnlock:
		return d.unlockRoll(id, r, c)
	}
	return refuse("a roll cannot %s", c.Action)
}

func rollAnswer(r *wire.Roll, changed bool) wire.MetaAnswer {
	return wire.MetaAnswer{Changed: changed, Roll: r.ID, Epoch: r.Epoch}
}

// StaleEpoch returns the refusal for a caller that no longer holds a roll.
func StaleEpoch(r *wire.Roll, epoch uint64) wire.MetaAnswer {
	return wire.MetaAnswer{
		Code:    api.CodeStaleEpoch,
		Message: fmt.Sprintf("roll %d is %s, and was last taken by %s: the fencing token %d is no longer valid", r.ID, r.Status, r.By, epoch),
	}
}

func (d *draft) startRoll(id api.RequestID, c *wire.RollCommand) wire.MetaAnswer {
	next := wire.Roll{
		ID: 1, Epoch: 1, By: c.By, Status: api.RollRunning, Began: c.At, Changed: c.At,
		Made: id, Taken: id, Plan: c.Data,
	}
	if last := d.LastRoll(); last != nil {
		switch {
		case last.Made == id:
			return rollAnswer(last, false)
		case last.Status.Open():
			return wire.MetaAnswer{
				Code:    api.CodeRollLocked,
				Message: fmt.Sprintf("roll %d of %s is %s, and only one roll goes on at a time", last.ID, last.By, last.Status),
			}
		}
		next.ID = last.ID + 1
		next.Epoch = last.Epoch + 1
	}
	for _, m := range d.Members {
		if m.Leaving {
			return conflict("node %s is being removed: wait for that, or run `tidal node remove %s --cancel`", m.Node, m.Node)
		}
	}
	d.record(d.putRoll(next))
	for len(d.Rolls) > keepRolls {
		d.forgetRoll(d.Rolls[0])
	}
	return rollAnswer(&next, true)
}

func (d *draft) forgetRoll(r *wire.Roll) {
	for _, n := range r.Nodes {
		d.record(Change{Key: []byte(rollKey(r.ID) + "/" + n.Node)})
	}
	d.Rolls = drop(d.Rolls, r.ID, rollID)
	d.record(Change{Key: []byte(rollKey(r.ID))})
}

func (d *draft) takeRoll(id api.RequestID, r *wire.Roll, c *wire.RollCommand) wire.MetaAnswer {
	switch {
	case r.Taken == id:
		return rollAnswer(r, false)
	case !r.Status.Open():
		return conflict("roll %d is %s", r.ID, r.Status)
	case c.Epoch != r.Epoch:
		return StaleEpoch(r, c.Epoch)
	}
	next := *r
	next.Epoch = r.Epoch + 1
	next.By = c.By
	next.Status = api.RollRunning
	next.Taken = id
	next.Changed = c.At
	next.Ask = ""
	next.Why = ""
	d.record(d.putRoll(next))
	return rollAnswer(&next, true)
}

func (d *draft) noteRoll(r *wire.Roll, c *wire.RollCommand) wire.MetaAnswer {
	if c.Epoch != r.Epoch || r.Status != api.RollRunning {
		return StaleEpoch(r, c.Epoch)
	}
	n, known := find(r.Nodes, c.Node, rollNodeName)
	switch {
	case !known && len(r.Nodes) >= rollNodes:
		return refuse("roll %d has %d nodes: that is the limit", r.ID, rollNodes)
	case known && n.State == c.State && n.Note == c.Note && bytes.Equal(n.Data, c.Data):
		return rollAnswer(r, false)
	}
	if n.State != c.State {
		n.Step(wire.RollStep{State: c.State, At: c.At})
	}
	n.Node = c.Node
	n.State = c.State
	n.Note = c.Note
	n.Data = c.Data
	d.record(d.putRollNode(r.ID, n))
	return rollAnswer(r, true)
}

func (d *draft) endRoll(r *wire.Roll, c *wire.RollCommand) wire.MetaAnswer {
	switch {
	case c.Epoch != r.Epoch:
		return StaleEpoch(r, c.Epoch)
	case r.Status == c.Status && r.Why == c.Why && bytes.Equal(r.Report, c.Data):
		return rollAnswer(r, false)
	case r.Status != api.RollRunning:
		return conflict("roll %d is %s", r.ID, r.Status)
	}
	next := *r
	next.Status = c.Status
	next.Why = c.Why
	next.Report = c.Data
	next.Changed = c.At
	next.Ask = ""
	d.record(d.putRoll(next))
	return rollAnswer(&next, true)
}

func (d *draft) askRoll(r *wire.Roll, c *wire.RollCommand) wire.MetaAnswer {
	switch {
	case r.Status != api.RollRunning:
		return conflict("roll %d is %s: nobody is there to be asked", r.ID, r.Status)
	case r.Ask == c.Ask || r.Ask == api.RollAskAbort:
		return rollAnswer(r, false)
	}
	next := *r
	next.Ask = c.Ask
	d.record(d.putRoll(next))
	return rollAnswer(&next, true)
}

func (d *draft) unlockRoll(id api.RequestID, r *wire.Roll, c *wire.RollCommand) wire.MetaAnswer {
	switch {
	case r.Taken == id:
		return rollAnswer(r, false)
	case !r.Status.Open():
		return conflict("roll %d is %s: it holds no lock", r.ID, r.Status)
	}
	next := *r
	next.Epoch = r.Epoch + 1
	next.By = c.By
	next.Status = api.RollAborted
	next.Why = c.Why
	next.Taken = id
	next.Changed = c.At
	next.Ask = ""
	d.record(d.putRoll(next))
	return rollAnswer(&next, true)
}
