package owner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/notify"
	"tidal/node/internal/sys/trace"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

// pollMargin is the time before its deadline at which a poll stops waiting, so that its answer arrives in time.
const pollMargin = 500 * time.Millisecond

// history returns the state of a history table, or nil for another table.
func (r *replica) history() *mvcc.State { return r.table.Load().History() }

// configureEntry returns the entry that brings the table's log in line with the metadata, or nil.
func (t *Tables) configureEntry(r *replica) []byte {
	source := r.placement.Load().source
	if !source.History.On {
		return nil
	}
	want := mvcc.Settings{Retention: source.History.Retention, Start: source.Start, Keep: t.timeToKeep(r)}
	if s := r.history(); s != nil && s.Retention == want.Retention && s.Revision >= want.Start && s.Keep == want.Keep {
		return nil
	}
	return mvcc.ConfigureEntry(want)
}

// stamp returns the stamp of a write to a history table, which is zero below feature level 4.
func (t *Tables) stamp(client string) wire.Stamp {
	if t.o.Space.level() < wire.Level4 {
		return wire.Stamp{}
	}
	return wire.NewStamp(time.Now(), client)
}

// proposeOwn stamps and proposes an entry that no client has sent.
func (t *Tables) proposeOwn(ctx context.Context, r *replica, entry []byte) error {
	c, err := wire.DecodeCommand(entry)
	if err != nil {
		return err
	}
	c.Stamp = t.stamp("")
	_, err = t.o.Host.Propose(ctx, uint64(r.info.ID), [16]byte{}, wire.AppendCommand(nil, &c))
	return err
}

// ensureHistory gives a table the history settings of the metadata, before the owner serves a request.
func (t *Tables) ensureHistory(ctx context.Context, r *replica) error {
	entry := t.configureEntry(r)
	if entry == nil {
		return nil
	}
	if err := t.proposeOwn(ctx, r, entry); err != nil {
		return t.notDone(r, err)
	}
	return nil
}

// notDone is refusal for the failure of an entry that only prepares a request. The request itself had no effect.
func (t *Tables) notDone(r *replica, err error) error {
	if err = t.refusal(r, err); api.CodeOf(err) == api.CodeOutcomeUnknown {
		return &api.Error{Code: api.CodeNoOwner, Message: "node " + t.o.Node + " could not reach a quorum of table " + r.info.Name + " in time"}
	}
	return err
}

func (r *replica) noHistoryError() error {
	if r.placement.Load().source.History.On {
		return &api.Error{Code: api.CodeNoOwner, Message: "table " + r.info.Name + " is being switched to history"}
	}
	return &api.Error{
		Code: api.CodeNoHistory, Message: "table " + r.info.Name + " has no history",
		Hint: "`tidal tables history " + r.info.Name + " 1h` turns it on, which cannot be undone",
	}
}

// checkOpen refuses a client's request while a table is being loaded.
func (r *replica) checkOpen() error {
	if s := r.history(); s != nil && s.Closed {
		return mvcc.Closed.Err()
	}
	return nil
}

// applied returns the value of api.Response.Applied.
func (r *replica) applied(index uint64) api.Position {
	if r.history() == nil {
		return api.Position{}
	}
	return api.Position{Table: r.info.ID, Index: index}
}

// executeCall serves a request of package history.
func (t *Tables) executeCall(ctx context.Context, r *replica, req *api.Request) (*api.Response, error) {
	call, err := table.DecodeCall(req.Op, req.Value)
	if err != nil {
		return nil, err
	}
	if err = call.CheckLevel(max(t.o.Space.level(), 1)); err != nil {
		return nil, err
	}
	var a *history.Answer
	var index uint64
	if req.Local { // the answer has at least these entries
		index = r.gauge.Applied.Load()
	}
	switch {
	case req.Op != api.OpLoad && r.history() == nil:
		err = r.noHistoryError()
	case req.Op == api.OpRenew && r.readOnly():
		err = r.readOnlyError()
	case req.Op == api.OpRenew:
		trace.From(ctx).Enter(trace.Commit)
		a, err = t.renew(ctx, r, call.Lease.ID)
	case req.Op.Writes():
		a, index, err = t.writeCall(ctx, r, req, &call)
	default:
		a, err = t.readCall(ctx, r, req, &call)
	}
	if err != nil {
		return nil, err
	}
	if index == 0 { // the answer may show entries that Applied does not count yet
		index = max(r.gauge.Commit.Load(), r.gauge.Applied.Load())
	}
	a.Table = r.info.ID
	a.Term = r.state.Load().Term
	return &api.Response{
		Found: true, Answer: a,
		Version: api.Version{Table: r.info.ID, Index: uint64(a.Revision)}, Applied: api.Position{Table: r.info.ID, Index: index},
	}, nil
}

// writeCall also returns the index of the entry that applied the write.
func (t *Tables) writeCall(ctx context.Context, r *replica, req *api.Request, call *table.Call) (*history.Answer, uint64, error) {
	if err := t.reserve(ctx, r, call.Opens); err != nil {
		return nil, 0, err
	}
	if asksForRelease(req) {
		if err := t.releaseKept(ctx, r); err != nil {
			return nil, 0, err
		}
	}
	does := effect{frees: call.Frees(), wide: call.Wide(), adds: call.Adds()}
	if call.Txn != nil {
		does.deletesRange = call.Txn.DeletesRange()
		does.marksCompaction = marksCompaction(call.Txn)
	}
	applied, err := t.write(ctx, r, req, does)
	if does.marksCompaction && !does.frees && api.CodeOf(err) == api.CodeDiskFull {
		// Kubernetes tries to make room. After a failure, its next attempt repeats this.
		_ = t.releaseKept(ctx, r)
	}
	if err == nil && freesFullTable(r, req) {
		// The compaction itself has succeeded. After a failure the table stays full, and says what frees it.
		_ = t.releaseKept(ctx, r)
	}
	if err != nil {
		return nil, 0, err
	}
	a, err := answer.Read(ctx, func(costs answer.Costs) (*history.Answer, error) {
		return call.Written(applied.History, func() (*mvcc.Reader, error) { return t.openHistory(r, costs) })
	})
	switch {
	case errors.Is(err, table.ErrNoHistory): // the next owner repeats the answer
		err = &api.Error{Code: api.CodeOutcomeUnknown, Message: "the replica of table " + r.info.Name + " left node " + t.o.Node + " before the write was answered"}
	case api.CodeOf(err) == api.CodeTooMany, errors.Is(err, answer.ErrTooLarge):
		err = answer.AfterWrite(err)
	}
	return a, applied.Index, err
}

func (t *Tables) openHistory(r *replica, costs answer.Costs) (*mvcc.Reader, error) {
	reader, err := table.OpenHistory(t.o.DB, r.info.ID)
	if err == nil {
		reader.SetCosts(costs.Work, costs.Hold)
		reader.UseCounts(&t.counts)
	}
	return reader, err
}

func (t *Tables) readCall(ctx context.Context, r *replica, req *api.Request, call *table.Call) (*history.Answer, error) {
	if !req.Local && (req.Op != api.OpPoll || call.Poll.Confirm) {
		if err := t.confirm(ctx, r); err != nil {
			return nil, err
		}
	}
	if req.Op != api.OpPoll {
		r.usage.reads.Add(1)
	} else if call.Poll.Wait {
		if err := t.awaitRevision(ctx, r, call.Poll.From.Revision); err != nil {
			return nil, err
		}
		if a := r.quietAnswer(call.Poll.From); a != nil {
			return a, nil
		}
	}
	return answer.Read(ctx, func(costs answer.Costs) (*history.Answer, error) { return t.readHistory(r, call, costs) })
}

// readHistory answers a call from the replica's present state.
func (t *Tables) readHistory(r *replica, call *table.Call, costs answer.Costs) (*history.Answer, error) {
	elapsed := t.o.Host.Clock() - max(time.Duration(r.gauge.Moved.Load()), r.opened)
	reader, err := t.openHistory(r, costs)
	if errors.Is(err, table.ErrNoHistory) { // the replica was removed
		return nil, r.staleOwnerError(t.o.Node, r.state.Load())
	}
	if err != nil {
		return nil, err
	}
	a, err := call.Read(reader, elapsed)
	if closed := reader.Close(); closed != nil {
		return nil, fmt.Errorf("table %s: %w", r.info.Name, closed)
	}
	return a, err
}

// quietAnswer returns the answer to a poll if nothing has happened from its cursor on, or else nil. It opens no view of
// the database, which would be most of the cost of a quiet watch.
func (r *replica) quietAnswer(from history.Cursor) *history.Answer {
	s := r.history()
	if s == nil || s.Closed || s.Revision >= from.Revision {
		return nil
	}
	return &history.Answer{Header: history.Header{Revision: s.Revision}, Floor: s.Floor, Next: from}
}

// awaitRevision waits until the database shows a revision, for at most history.PollWait. It fails as soon as this node
// does not lead the table. It needs no raft message, so a watched table still quiesces.
func (t *Tables) awaitRevision(ctx context.Context, r *replica, revision int64) error {
	// The polls of quiet tables end on the second, so that they share their wake-ups.
	end := time.Now().Add(history.PollWait - time.Second + notify.UntilTick(time.Second))
	if deadline, ok := progress.Deadline(ctx); ok && deadline.Add(-pollMargin).Before(end) {
		end = deadline.Add(-pollMargin)
	}
	for {
		changed := r.changed.Wait()
		if s := r.state.Load(); !s.Leads {
			return r.staleOwnerError(t.o.Node, s)
		}
		left := time.Until(end)
		if s := r.history(); s == nil || s.Revision >= revision || left <= 0 {
			return nil
		}
		if !sleep.OrWake(ctx, left, changed) {
			return t.refusal(r, ctx.Err())
		}
	}
}
