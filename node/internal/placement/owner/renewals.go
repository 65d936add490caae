package owner

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
	"tidal/node/internal/sys/pace"
)

// renewalTimeout limits one entry of renewals. The entry serves many requests, so it has the deadline of none of them.
const renewalTimeout = 3 * time.Second

// renewalGap is the longest wait of an entry: for the one before it, and for further renewals. Over a slow link, several
// are in flight.
const renewalGap = 10 * time.Millisecond

// renewals batches the renewals of a table's leases. A renewal never joins an entry that has
// been proposed: its lease would be counted from before the client sent it.
type renewals struct {
	mu sync.Mutex
	// last is the newest batch that has not ended, or nil.
	last       *renewalBatch
	unanswered int // renewals, in all batches
	clients    pace.Writers
}

// renewalBatch is one entry. The request that created it proposes it, once the batch before it has ended and no further
// renewals are expected, or after renewalGap.
type renewalBatch struct {
	leases   []history.LeaseID // guarded by renewals.mu until sealed is set
	sealed   bool
	gathered chan struct{} // gets a value once the batch has the expected renewals
	done     chan struct{}
	answer   *table.Answer // valid once done is closed, like err
	err      error
}

// join adds a lease to a batch that is not proposed yet, and returns the lease's place in it. If it creates the batch,
// the caller must run it, after the returned earlier batch if there is one.
func (q *renewals) join(id history.LeaseID) (b *renewalBatch, place int, earlier *renewalBatch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.last == nil || q.last.sealed || len(q.last.leases) == mvcc.MaxRenewals {
		earlier = q.last
		q.last = &renewalBatch{gathered: make(chan struct{}, 1), done: make(chan struct{})}
	}
	b = q.last
	b.leases = append(b.leases, id)

	q.unanswered++
	q.clients.Count(q.unanswered, false)
	isGathered := len(b.leases) == mvcc.MaxRenewals || !q.clients.ExpectsMore(len(b.leases))
	if isGathered && len(b.gathered) == 0 {
		b.gathered <- struct{}{}
	}
	return b, len(b.leases) - 1, earlier
}

// run proposes a batch and wakes its requests.
func (q *renewals) run(b, earlier *renewalBatch, propose func([]history.LeaseID) (*table.Answer, error)) {
	isOverdue := !b.awaitTurn(earlier)

	q.mu.Lock()
	b.sealed = true
	q.clients.Count(q.unanswered, isOverdue)
	q.clients.BeginRound()
	q.mu.Unlock()

	b.answer, b.err = propose(b.leases)

	q.mu.Lock()
	defer q.mu.Unlock()
	q.unanswered -= len(b.leases)
	if q.last == b {
		q.last = nil
	}
	close(b.done)
}

// awaitTurn waits until the earlier batch, which may be nil, has ended, and this one has the expected renewals. It returns
// false after renewalGap.
func (b *renewalBatch) awaitTurn(earlier *renewalBatch) bool {
	overdue := time.After(renewalGap)
	if earlier != nil {
		select {
		case <-earlier.done:
		case <-overdue:
			return false
		}
	}

	select {
	case <-b.gathered:
		return true
	case <-overdue:
		return false
	}
}

// renew restarts a lease's TTL. It needs no dedup record, no space and no admission.
func (t *Tables) renew(ctx context.Context, r *replica, id history.LeaseID) (*history.Answer, error) {
	b, place, earlier := r.renewals.join(id)
	if place == 0 {
		shared, cancel := context.WithTimeout(context.WithoutCancel(ctx), renewalTimeout)
		r.renewals.run(b, earlier, func(leases []history.LeaseID) (*table.Answer, error) { return t.proposeRenewals(shared, r, leases) })
		cancel()
	}
	select {
	case <-b.done:
	case <-ctx.Done():
		return nil, t.refusal(r, rafthost.ErrUnknown)
	}
	if b.err != nil {
		return nil, b.err
	}
	o := b.answer.History
	a := &history.Answer{Header: history.Header{Revision: o.Revision}, Floor: o.Floor}
	if ttl := o.TTLs[place]; ttl != 0 {
		a.Leases = []history.Lease{{ID: id, TTL: ttl, Remaining: ttl}}
	}
	return a, nil
}

func (t *Tables) proposeRenewals(ctx context.Context, r *replica, leases []history.LeaseID) (*table.Answer, error) {
	var id api.RequestID
	_, _ = rand.Read(id[:]) // never fails
	answer, err := t.o.Host.Propose(ctx, uint64(r.info.ID), id, mvcc.RenewalEntry(id, leases))
	if err != nil {
		r.upkeep.failed.Store(true)
		return nil, t.refusal(r, err)
	}
	return r.answerOf(answer)
}

// answerOf returns the machine's answer to a proposal, or its refusal as an *api.Error.
func (r *replica) answerOf(answer any) (*table.Answer, error) {
	a, ok := answer.(*table.Answer)
	if !ok {
		return nil, fmt.Errorf("table %s: an answer of type %T", r.info.Name, answer)
	}
	return a, a.Err(r.info.ID)
}
