package kv

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/watch"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
)

// Caller is a client of one history table. Its requests end at the deadline of their context, or after api.Patience.
type Caller struct {
	Principal api.Principal
	Table     string

	etcd bool // the table is that of the client's etcd calls
}

// Holder returns the caller as a holder of budgets.
func (c Caller) Holder() quota.Holder { return quota.Holder{Client: c.Principal, Table: c.Table} }

func (c Caller) request(ctx context.Context, op api.Op, arguments []byte) *api.Request {
	deadline, _ := ctx.Deadline()
	return &api.Request{Op: op, Table: c.Table, Value: arguments, Principal: c.Principal, Deadline: deadline}
}

// call checks and routes a request with encoded arguments, and decodes its answer.
func (s *Service) call(ctx context.Context, req *api.Request) (*history.Answer, error) {
	a, _, err := s.callOnce(ctx, req, "")
	return a, err
}

// callOnce is call with an idempotency key, which may be empty. It also returns the response.
func (s *Service) callOnce(ctx context.Context, req *api.Request, idempotencyKey string) (*history.Answer, *api.Response, error) {
	if err := s.Check(req); err != nil {
		return nil, nil, err
	}
	resp, err := s.route(ctx, req, idempotencyKey)
	if err != nil {
		return nil, nil, err
	}
	a, err := decodeAnswer(ctx, resp)
	return a, resp, err
}

// decodeAnswer returns the answer in a response. A large one from another node is decoded in a time slice. One from this
// node has had a time slice for its reading, if it needed one.
func decodeAnswer(ctx context.Context, resp *api.Response) (*history.Answer, error) {
	answer.From(ctx).Encode(ctx, len(resp.Value))
	a, err := history.AnswerIn(resp)
	if err != nil {
		return nil, fmt.Errorf("the answer of node %s: %w", resp.Owner, err)
	}
	return a, nil
}

// Txn runs a transaction exactly once. One without writes needs only the role reader, and no log entry.
func (s *Service) Txn(ctx context.Context, c Caller, t *history.Txn) (*history.Answer, error) {
	a, _, err := s.transact(ctx, c.request(ctx, api.OpTxn, nil), t, "")
	return a, err
}

// Compact discards the history before a revision.
func (s *Service) Compact(ctx context.Context, c Caller, revision int64) (*history.Answer, error) {
	return s.call(ctx, c.request(ctx, api.OpCompact, history.AppendCompact(nil, revision)))
}

// GrantLease creates a lease of ttl seconds. If id is 0, this node chooses one, so that a repeated request has the same.
func (s *Service) GrantLease(ctx context.Context, c Caller, id history.LeaseID, ttl int64) (*history.Answer, error) {
	if id == 0 {
		id = leaseID(s.o.NewID())
	}
	return s.lease(ctx, c, api.OpGrant, history.LeaseRequest{ID: id, TTL: max(ttl, history.MinTTL)})
}

// leaseID derives a positive id from random bytes.
func leaseID(random api.RequestID) history.LeaseID {
	return history.LeaseID(max(binary.BigEndian.Uint64(random[:])>>1, 1))
}

// RevokeLease ends a lease and deletes its rows.
func (s *Service) RevokeLease(ctx context.Context, c Caller, id history.LeaseID) (*history.Answer, error) {
	return s.lease(ctx, c, api.OpRevoke, history.LeaseRequest{ID: id})
}

// RenewLease restarts the TTL of a lease. The answer has no lease if it has ended.
func (s *Service) RenewLease(ctx context.Context, c Caller, id history.LeaseID) (*history.Answer, error) {
	return s.lease(ctx, c, api.OpRenew, history.LeaseRequest{ID: id})
}

// Lease describes a lease, with its keys if they are wanted. The answer has no lease if it has ended.
func (s *Service) Lease(ctx context.Context, c Caller, id history.LeaseID, keys bool) (*history.Answer, error) {
	return s.lease(ctx, c, api.OpLeases, history.LeaseRequest{ID: id, Keys: keys})
}

// Leases lists the table's leases.
func (s *Service) Leases(ctx context.Context, c Caller) (*history.Answer, error) {
	return s.lease(ctx, c, api.OpLeases, history.LeaseRequest{All: true})
}

func (s *Service) lease(ctx context.Context, c Caller, op api.Op, q history.LeaseRequest) (*history.Answer, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	return s.call(ctx, c.request(ctx, op, history.AppendLeaseRequest(nil, q)))
}

// CurrentRevision returns the table's current header and floor.
func (s *Service) CurrentRevision(ctx context.Context, c Caller) (*history.Answer, error) {
	return s.call(ctx, c.request(ctx, api.OpPoll, history.AppendPoll(nil, history.Poll{Confirm: true})))
}

// Watch opens a stream for watches of the caller's table, which replaces o.Table. The caller must close it,
// and read it under a context from WhileAllowed.
func (s *Service) Watch(c Caller, o watch.Options) (*watch.Stream, error) {
	if err := s.Check(&api.Request{Op: api.OpPoll, Table: c.Table, Principal: c.Principal}); err != nil {
		return nil, err
	}
	o.Table = c.Table
	o.Client = c.Principal.Name
	o.Role = c.Principal.Role
	o.Meter = s.o.Meter
	o.MaxRevisionBytes = s.o.Answers.Largest()
	o.Current = func(ctx context.Context, t watch.Table, p history.Poll) (*history.Answer, error) {
		return s.pollAs(ctx, c.Principal, t, p) // so that the owner checks the client too
	}
	return s.watches.Open(o), nil
}

// ResetWatches ends every watch as compacted, as watch.Hub.Reset does.
func (s *Service) ResetWatches() { s.watches.Reset() }

// Watches returns the number of open watches.
func (s *Service) Watches() int64 { return s.watches.Watches() }

// WatchLoads reports the watches that this node serves, as watch.Hub.Loads does.
func (s *Service) WatchLoads(report func(table api.TableID, watches, lag int64)) {
	s.watches.Loads(report)
}

// ClientWatches returns the watches that this node serves, by client and table.
func (s *Service) ClientWatches() []watch.ClientLoad { return s.watches.ClientLoads() }

// poll implements watch.Source. A feed serves all of a table's watchers, so the node polls in its own name.
func (s *Service) poll(ctx context.Context, t watch.Table, p history.Poll) (*history.Answer, error) {
	return s.pollAs(ctx, api.Principal{Name: nodePrefix + s.o.Node, Role: api.RoleReader}, t, p)
}

func (s *Service) pollAs(ctx context.Context, who api.Principal, t watch.Table, p history.Poll) (*history.Answer, error) {
	req := Caller{Principal: who, Table: t.Name}.request(ctx, api.OpPoll, history.AppendPoll(nil, p))
	req.Born.Table = t.ID
	return s.call(ctx, req)
}

// CompactTo discards the history before a version, or before the current one if that is nil. Unlike Compact, it takes
// a version that is compacted already. An admin's call also frees the revisions that the table keeps by default, unless
// the table is compacted beyond the version: the owner can only free all of them.
func (s *Service) CompactTo(ctx context.Context, c Caller, to *api.Version) (api.Compaction, error) {
	now, err := s.CurrentRevision(ctx, c)
	if err != nil {
		return api.Compaction{}, err
	}
	current := Version(now.Table, now.Revision)
	v := *cmp.Or(to, &current)
	switch {
	case v.Table != now.Table:
		return api.Compaction{}, apierr.BadRequest("version %s is not of table %s, which is at %s", v, c.Table, current)
	case v.Index > current.Index:
		return api.Compaction{}, &api.Error{Code: api.CodeFutureRevision, Message: fmt.Sprintf("version %s is in the future: the table is at %s", v, current)}
	}

	revisions := []int64{int64(v.Index)}
	if c.Principal.Role == api.RoleAdmin && int64(v.Index) >= now.Floor {
		revisions = append(revisions, history.ReleaseKept)
	}
	for _, revision := range revisions {
		req := c.request(ctx, api.OpCompact, history.AppendCompact(nil, revision))
		req.Born.Table = now.Table // not another table of that name
		if _, err = s.call(ctx, req); err != nil && api.CodeOf(err) != api.CodeCompacted {
			return api.Compaction{}, err
		}
	}
	return api.Compaction{Version: Version(now.Table, max(int64(v.Index), now.Floor)), KeepsReplaced: s.o.Level() < wire.Level4}, nil
}

// BeginLoad closes an empty table to clients, for a restore or an import. Like the other steps, it may be repeated.
func (s *Service) BeginLoad(ctx context.Context, c Caller) error {
	return s.load(ctx, c, &history.Load{Step: history.LoadBegin})
}

// LoadRows writes leases, rows with their heads, and deletes into a closed table.
func (s *Service) LoadRows(ctx context.Context, c Caller, terms []api.LeaseTerm, changes []api.Change) error {
	l := &history.Load{Step: history.LoadRows}
	for _, term := range terms {
		l.Leases = append(l.Leases, history.Lease{ID: history.LeaseID(term.ID), TTL: min(term.TTL, history.MaxTTL)})
	}
	for i := range changes {
		switch row, h := &changes[i], changes[i].Head; {
		case row.Delete:
			l.Deletes = append(l.Deletes, row.Key)
		case h == nil:
			return apierr.BadRequest("row %q of the load lacks created, modified and writes", row.Key)
		default:
			l.Rows = append(l.Rows, history.Row{
				Key: row.Key, Value: row.Value, Created: h.Created, Modified: h.Modified, Writes: h.Writes, Lease: history.LeaseID(h.Lease),
			})
		}
	}
	return s.load(ctx, c, l)
}

// EndLoad opens a closed table at a revision.
func (s *Service) EndLoad(ctx context.Context, c Caller, revision int64) error {
	return s.load(ctx, c, &history.Load{Step: history.LoadOpen, Revision: revision})
}

func (s *Service) load(ctx context.Context, c Caller, l *history.Load) error {
	if err := l.Check(); err != nil {
		return err
	}
	_, err := s.call(ctx, c.request(ctx, api.OpLoad, history.AppendLoad(nil, l)))
	return err
}
