package owner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/defects"
)

// Execute serves a request as the table's owner, or a local read on any replica. Besides the table's own
// errors it returns an *api.Error with one of these codes: stale-owner if this node does not own the
// table, no-owner if it could not confirm its leadership in time (nothing was done in either case), and
// outcome-unknown if a write may have been applied.
func (t *Tables) Execute(ctx context.Context, id api.TableID, req *api.Request) (*api.Response, error) {
	return t.execute(ctx, id, req, t.atRate)
}

// CheckReadable returns the refusal that a local read of a table would get, whatever the table's limits.
func (t *Tables) CheckReadable(ctx context.Context, id api.TableID) error {
	_, err := t.execute(ctx, id, &api.Request{Op: api.OpHead, Local: true}, atOnce)
	return err
}

func (t *Tables) execute(ctx context.Context, id api.TableID, req *api.Request, run runFunc) (*api.Response, error) {
	r := t.find(id)
	switch {
	case r == nil:
		return nil, &api.Error{Code: api.CodeStaleOwner, Message: "node " + t.o.Node + " holds no replica of the table"}
	case req.Local && r.quarantined.Load():
		return nil, &api.Error{
			Code: api.CodeNotReady, Message: "the replica of table " + r.info.Name + " on node " + t.o.Node + " differs from the others and is quarantined",
			Hint: "read without consistency=local, or from another node",
		}
	case req.Local && !r.gauge.Whole.Load():
		return nil, &api.Error{
			Code: api.CodeStaleOwner, Message: "the replica of table " + r.info.Name + " on node " + t.o.Node + " is new and has not caught up yet",
			Hint: "read without consistency=local, or from another node",
		}
	case r.waitsForRestore(req):
		return nil, mvcc.Closed.Err()
	case req.Local && !isRowOp(req.Op):
		return run(ctx, r, req, t.executeCall)
	case req.Local:
		return run(ctx, r, req, t.read)
	case r.held.Load():
		return nil, &api.Error{Code: api.CodeNoOwner, Message: "the table is being handed over"}
	case r.quarantined.Load() && r.state.Load().Leads:
		return nil, &api.Error{
			Code: api.CodeNoOwner, Message: "the replica of table " + r.info.Name + " on node " + t.o.Node + " differs from the others and is quarantined, and no other replica has taken the table over yet",
		}
	}
	if s := r.state.Load(); !s.Leads {
		return nil, r.staleOwnerError(t.o.Node, s)
	}
	return run(ctx, r, req, t.serve)
}

// isRowOp reports whether an operation is one that every table has.
func isRowOp(op api.Op) bool {
	return op == api.OpGet || op == api.OpHead || op == api.OpScan || op == api.OpPut || op == api.OpDelete || op == api.OpBatch
}

// serve executes a request on a replica that leads.
func (t *Tables) serve(ctx context.Context, r *replica, req *api.Request) (*api.Response, error) {
	if err := t.ensureHistory(ctx, r); err != nil {
		return nil, err
	}
	switch {
	case !isRowOp(req.Op):
		return t.executeCall(ctx, r, req)
	case req.Op.Writes():
		a, err := t.write(ctx, r, req, effect{frees: !addsRows(req), wide: len(req.Changes) > narrowChanges, adds: max(len(req.Changes), 1)})
		if err != nil {
			return nil, err
		}
		return &api.Response{Found: true, Version: api.Version{Table: r.info.ID, Index: a.Version}, Applied: r.applied(a.Index)}, nil
	}
	if err := t.confirm(ctx, r); err != nil {
		return nil, err
	}
	return t.read(ctx, r, req)
}

// confirm returns once this replica has applied every write that was acknowledged before the call.
func (t *Tables) confirm(ctx context.Context, r *replica) error {
	if defects.On(t.o.StaleReads) {
		return nil
	}
	trace.From(ctx).Enter(trace.Quorum)
	if err := t.o.Host.ReadIndex(ctx, uint64(r.info.ID)); err != nil {
		return t.refusal(r, err)
	}
	return nil
}

func (r *replica) staleOwnerError(node string, s *rafthost.State) *api.Error {
	return &api.Error{
		Code: api.CodeStaleOwner, Owner: r.node(s.Lead),
		Message: "node " + node + " does not own table " + r.info.Name,
	}
}

// effect describes a write.
type effect struct {
	frees        bool // a full disk takes it
	wide         bool // it may visit many rows
	deletesRange bool
	adds         int // the most rows and leases that it adds
	// marksCompaction means that it puts only the compactionMarker.
	marksCompaction bool
}

// write replicates a write, and returns the machine's answer if it succeeded.
func (t *Tables) write(ctx context.Context, r *replica, req *api.Request, does effect) (*table.Answer, error) {
	begun := time.Now()
	// A new leader that has not applied its log may still know the table as closed. The machine decides then.
	if err := r.checkOpen(); err != nil && req.Op != api.OpLoad && r.state.Load().Owns {
		return nil, err
	}
	if err := r.checkWritable(req); err != nil {
		return nil, err
	}
	if t.o.MayWrite != nil && !does.frees {
		if err := t.o.MayWrite(r.info.ID); err != nil {
			return nil, t.explainFull(req.Principal, err)
		}
	}
	if err := t.checkDedupSpace(ctx, r, req, does); err != nil {
		return nil, err
	}
	ended, err := t.admitSize(ctx, r, req, does)
	if err != nil {
		return nil, err
	}
	defer ended()
	trace.From(ctx).Enter(trace.Backlog)
	done, err := t.admitApply(ctx, r, req.Principal, does.wide)
	if err != nil {
		return nil, err
	}
	a, err := t.replicate(ctx, r, req, does)
	done(err)
	if err == nil {
		t.recordWrite(r, begun)
	}
	return a, err
}

// writeWait is the longest wait of a write for replication, for disk space, or for a count of its table.
const writeWait = 2 * time.Second

// limitWait bounds a write's wait for admission, also by half of the time that the request has left. A refusal must arrive
// in time, or the outcome is unknown to the client.
func limitWait(ctx context.Context, longest time.Duration) (context.Context, context.CancelFunc) {
	if deadline, limited := ctx.Deadline(); limited {
		longest = min(longest, time.Until(deadline)/2)
	}
	return context.WithTimeout(ctx, longest)
}

// replicate is write for a request that its table has room for.
func (t *Tables) replicate(ctx context.Context, r *replica, req *api.Request, does effect) (*table.Answer, error) {
	done, admitted := t.replication.admit(ctx, &r.overdue, req.Size(), func() (bool, bool) { return t.backlog(r.info.ID) })
	if !admitted {
		return nil, t.notAdmitted(r)
	}
	defer done()
	c := wire.CommandOf(r.info.ID, req)
	if len(c.Value) > c.MaxValue() {
		return nil, &api.Error{Code: api.CodeTooLarge, Message: fmt.Sprintf("the %s is too large: the limit is %d bytes", c.Op, c.MaxValue())}
	}
	c.NoPuts = does.frees && req.Op == api.OpTxn
	c.WideDelete = does.deletesRange && t.o.Space.level() >= wire.Level4
	if r.history() != nil {
		c.Stamp = t.stamp(req.Principal.Name)
	}
	if defects.On(t.o.NoIDs) {
		c.ID = api.RequestID{}
	}
	applied, err := t.propose(ctx, r, &c, req.Changes)
	if err != nil {
		return nil, err
	}
	a, err := r.answerOf(applied)
	if a != nil {
		trace.From(ctx).AddRows(a.Visited)
	}
	if err != nil && a != nil && a.FailedChange > 0 && a.FailedChange <= len(req.Changes) {
		failed := &req.Changes[a.FailedChange-1]
		err = &api.Error{
			Code: a.Code, Message: fmt.Sprintf("change %d of the batch: row %q does not have version %s", a.FailedChange, failed.Key, failed.IfVersion),
			Hint: "read the row again, or leave its change out",
		}
	}
	return a, err
}

// addsRows reports whether a write contains a put.
func addsRows(req *api.Request) bool {
	return req.Op == api.OpPut || slices.ContainsFunc(req.Changes, func(c api.Change) bool { return !c.Delete })
}

// refusal converts an error of the host into an *api.Error for the router.
func (t *Tables) refusal(r *replica, err error) error {
	switch {
	case errors.Is(err, rafthost.ErrUnknown):
		return &api.Error{Code: api.CodeOutcomeUnknown, Message: "the write was not committed in time, or the owner lost the table meanwhile: it may still be applied"}
	case errors.Is(err, rafthost.ErrBusy):
		t.o.Meter.Refused(quota.Replication)
		return &api.Error{
			Code: api.CodeTooMany, Message: "node " + t.o.Node + " has too many pending writes for table " + r.info.Name,
			RetryAfter: time.Second,
		}
	case errors.Is(err, rafthost.ErrSlowDisk):
		t.o.Meter.Refused(quota.Disk)
		return &api.Error{
			Code: api.CodeTooMany, Message: "the database of node " + t.o.Node + ", which owns table " + r.info.Name + ", does not keep up with the writes",
			Hint: backlogHint, RetryAfter: time.Second,
		}
	case errors.Is(err, context.DeadlineExceeded) && t.late(r):
		return t.busyError(r)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return &api.Error{Code: api.CodeNoOwner, Message: "node " + t.o.Node + " could not reach a quorum of table " + r.info.Name + " in time"}
	case errors.Is(err, rafthost.ErrStopped):
		return &api.Error{Code: api.CodeNoOwner, Message: "node " + t.o.Node + " is stopping"}
	}
	return r.staleOwnerError(t.o.Node, r.state.Load())
}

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
	applied, err := t.o.Host.ProposeIf(ctx, uint64(r.info.ID), c.ID, wire.AppendCommand(nil, c), condition)
	if err == nil {
		return applied, nil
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

// read serves a get, a head or a scan from the replica's present state.
func (t *Tables) read(ctx context.Context, r *replica, req *api.Request) (*api.Response, error) {
	if err := r.checkOpen(); err != nil {
		return nil, err
	}
	r.usage.reads.Add(1)
	read := t.readRow
	if req.Op == api.OpScan {
		read = t.readPage
	}
	applied := r.applied(r.gauge.Applied.Load())
	resp, err := answer.Read(ctx, func(costs answer.Costs) (*api.Response, error) { return read(r.info.ID, req, costs) })
	if err != nil {
		return nil, err
	}
	resp.Applied = applied
	if req.Local {
		resp.Lag = r.lag()
	}
	return resp, nil
}

func (t *Tables) readRow(id api.TableID, req *api.Request, costs answer.Costs) (*api.Response, error) {
	row, found, err := table.Get(t.o.DB, id, req.Key)
	if err != nil || !found {
		return &api.Response{}, err
	}
	if err = store.Meter(costs.Work).Spend(len(row.Value)); err != nil {
		return nil, err
	}
	resp := &api.Response{Found: true, Size: len(row.Value), Version: api.Version{Table: id, Index: row.Version}}
	if req.Op == api.OpGet {
		resp.Value = row.Value
	}
	if err = costs.Hold(len(resp.Value), 0); err != nil {
		return nil, err
	}
	return resp, nil
}

func (t *Tables) readPage(id api.TableID, req *api.Request, costs answer.Costs) (*api.Response, error) {
	rows, more, err := table.Page(meteredDB{t.o.DB, costs.Work}, id, req.Range)
	if err != nil {
		return nil, err
	}
	size := 0
	for i := range rows {
		size += len(rows[i].Key) + len(rows[i].Value)
	}
	if err = costs.Hold(size, len(rows)); err != nil {
		return nil, err
	}
	return &api.Response{Version: api.Version{Table: id}, Rows: rows, More: more}, nil
}

// meteredDB opens views that report their work.
type meteredDB struct {
	db   *store.DB
	work store.Meter
}

// View implements mvcc.Viewer.
func (m meteredDB) View(lo, hi []byte) (*store.View, error) {
	v, err := m.db.View(lo, hi)
	if err == nil {
		v.SetMeter(m.work)
	}
	return v, err
}

// lag returns how many entries the replica lacks, or api.UnknownLag.
func (r *replica) lag() uint64 {
	if !r.gauge.Current.Load() {
		return api.UnknownLag
	}
	known := max(r.gauge.Commit.Load(), r.gauge.Frontier.Load())
	applied := r.gauge.Applied.Load()
	return max(known, applied) - applied
}
