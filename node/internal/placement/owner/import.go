package owner

import (
	"context"
	"errors"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/table"
	"tidal/node/internal/sys/trace"
)

// propose replicates the command of a write, and returns the machine's answer or an *api.Error. An import is an
// ordinary batch in the log: the owner alone decides its condition.
func (t *Tables) propose(ctx context.Context, r *replica, c *wire.Command, changes []api.Change) (any, error) {
	done, err := t.reserveSpace(ctx, r, c)
	if err != nil {
		return nil, err
	}
	defer done()
	var condition func() error
	if c.Op == api.OpBatch && c.IfAbsent {
		c.IfAbsent = false
		condition = t.rangeIsEmpty(r, changes)
	}
	trace.From(ctx).Enter(trace.Commit)
	answer, err := t.o.Host.ProposeIf(ctx, uint64(r.info.ID), c.ID, wire.AppendCommand(nil, c), condition)
	if err == nil {
		return answer, nil
	}
	refused, decided := errors.AsType[*api.Error](err)
	switch {
	case !decided:
		return nil, t.refusal(r, err)
	case !r.table.Load().Knows(c.ID):
		return nil, refused
	}
	// A retry has found its own rows. It gets the first result from the dedup cache, and has no changes in case that
	// record expires first.
	c.Value = wire.AppendChanges(nil, nil)
	return t.propose(ctx, r, c, nil)
}

// rangeIsEmpty returns the condition of an import: the table has no row from the lowest to the highest changed key.
func (t *Tables) rangeIsEmpty(r *replica, changes []api.Change) func() error {
	span := api.Range{Limit: 1}
	for i := range changes {
		if i == 0 || changes[i].Key < span.From {
			span.From = changes[i].Key
		}
		span.To = max(span.To, changes[i].Key)
	}
	span.To += "\x00"
	return func() error {
		rows, _, err := table.Page(t.o.DB, r.info.ID, span)
		switch {
		case err != nil:
			return &api.Error{Code: api.CodeInternal, Message: "node " + t.o.Node + " cannot read its replica: " + err.Error()}
		case len(rows) > 0:
			return &api.Error{Code: api.CodePreconditionFailed, Message: fmt.Sprintf("row %q is within the imported keys", rows[0].Key)}
		}
		return nil
	}
}
