package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
)

// DefaultLockTTL is the default time for which a lock outlives a holder that has crashed.
const DefaultLockTTL = 15 * time.Second

// ErrLocked is wrapped by the error of Lock with NoWait if somebody else holds the lock.
var ErrLocked = errors.New("the lock is held")

// LockOptions are the options of a lock.
type LockOptions struct {
	TTL    time.Duration // the TTL of the holder's lease; 0 means DefaultLockTTL
	Value  []byte        // describes the holder to others, such as a leader's address
	NoWait bool          // fail with ErrLocked instead of waiting
}

// Lock is a held lock, or the leadership of an election. It must be unlocked. It is safe for
// concurrent use.
type Lock struct {
	session *Session
	row     api.HistoryRow
}

// Lock waits until the caller holds the named lock in a history table. Contenders get the lock in
// the order of their arrival. ctx limits only the wait. To elect a leader, treat the holder of a
// lock as the leader.
//
// Each contender has a row NAME/LEASE, and the oldest row holds the lock. Mutex and Election of
// etcd's package concurrency do the same, so all of them exclude each other. No other key may begin
// with NAME/.
func (c *Client) Lock(ctx context.Context, table, name string, o LockOptions) (*Lock, error) {
	if name == "" {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: "the lock's name is empty"}
	}
	s, running, err := c.newSession(ctx, table, cmp.Or(o.TTL, DefaultLockTTL))
	if err != nil {
		return nil, err
	}
	l := &Lock{session: s, row: api.HistoryRow{Key: name + "/" + strconv.FormatUint(uint64(s.lease), 16)}}
	if err = l.acquire(ctx, running, &queue{c: c, table: table, name: name, keysOnly: true}, o); err != nil {
		_ = s.Close(ctx) // if this fails, the lease expires by itself
		return nil, err
	}
	return l, nil
}

// acquire joins the queue of contenders and waits until it holds the lock. It starts a goroutine
// that keeps watching the lock for as long as the session lasts. running is the session's context.
func (l *Lock) acquire(ctx, running context.Context, q *queue, o LockOptions) error {
	s := l.session
	ctx, cancel := s.Context(ctx)
	defer cancel()
	if err := q.load(ctx, api.Operation{Key: l.row.Key, Value: o.Value, Lease: s.lease}); err != nil {
		return cmp.Or(s.err(), err)
	}
	l.row.Created = q.version
	if len(q.rows) > 0 && q.rows[0].Key != l.row.Key && o.NoWait {
		return fmt.Errorf("%w by %s", ErrLocked, q.describeHolder(ctx))
	}
	held := make(chan struct{})
	s.tasks.Go(func() { s.fail(l.follow(running, q, sync.OnceFunc(func() { close(held) }))) })
	select {
	case <-held:
		return s.err()
	case <-ctx.Done():
		return cmp.Or(s.err(), ctx.Err())
	}
}

// follow calls held once l's row is the oldest in the queue, and returns when that row is gone or a
// request fails. A waiting contender watches only the row before its own, so that a release wakes
// just one contender. The holder watches its own row.
func (l *Lock) follow(ctx context.Context, q *queue, held func()) error {
	for {
		i := slices.IndexFunc(q.rows, func(r api.HistoryRow) bool { return r.Key == l.row.Key && r.Created == l.row.Created })
		if i < 0 {
			break
		}
		if i == 0 {
			held()
		}
		err := q.awaitDelete(ctx, q.rows[max(i-1, 0)].Key)
		if err == nil && i == 0 {
			break
		}
		if err != nil && api.CodeOf(err) != api.CodeCompacted {
			return err
		}
		// Read the queue again, because the previous contender may have given up while others are
		// still ahead.
		if err = q.reload(ctx); err != nil {
			return err
		}
	}
	return fmt.Errorf("the lock's row %s was deleted", l.row.Key)
}

// Token returns the fencing token, which is greater than that of every earlier holder. A holder can
// stall until it has lost the lock, so a resource outside the table should refuse a token below the
// highest that it has seen.
func (l *Lock) Token() uint64 { return l.row.Created.Index }

// Held returns the condition that the lock is still held, for a transaction on its table. Its Key
// is the lock's row.
func (l *Lock) Held() api.Condition { return api.Condition{Key: l.row.Key, Created: l.row.Created} }

// Expires is Session.Expires for the lock's lease. Nobody else gets the lock before then, unless
// its row is deleted.
func (l *Lock) Expires() time.Time { return l.session.Expires() }

// Context returns a context that ends when parent ends, the lock is unlocked, its row is deleted,
// or its lease may be lost (see Session.Context). Use this context for all work that needs the
// lock.
func (l *Lock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	return l.session.Context(parent)
}

// Unlock releases the lock, also if ctx is already cancelled. If that fails, the lock is released
// when its lease expires.
func (l *Lock) Unlock(ctx context.Context) error { return l.session.Close(ctx) }

// Leaders iterates over the holders of a lock or election. It yields the current holder at once,
// and then yields again whenever the holder or its value changes. While nobody holds the lock, the
// row is the zero value. The iteration ends for the same reasons as Watch, except that it survives
// a compaction.
func (c *Client) Leaders(ctx context.Context, table, name string) iter.Seq2[api.HistoryRow, error] {
	return func(yield func(api.HistoryRow, error) bool) {
		q := &queue{c: c, table: table, name: name}
		var last *api.HistoryRow
		err := q.load(ctx)
		if err == nil {
			err = q.follow(ctx, func() bool {
				var leader api.HistoryRow
				if len(q.rows) > 0 {
					leader = q.rows[0]
				}
				if last != nil && last.Key == leader.Key && last.Version == leader.Version {
					return true
				}
				last = &leader
				return yield(leader, nil)
			})
		}
		if err != nil {
			yield(api.HistoryRow{}, err)
		}
	}
}

// queue lists the contenders for a lock, as of one version of the table. It holds all of them,
// because a transaction cannot ask for the oldest row alone.
type queue struct {
	cluster     *chooser.Identity // the cluster to which version belongs
	c           *Client
	table, name string
	keysOnly    bool
	version     api.Version
	rows        []api.HistoryRow // the oldest first
}

// load runs some writes, and reads the queue in the same transaction.
func (q *queue) load(ctx context.Context, writes ...api.Operation) error {
	ops := slices.Concat(writes, []api.Operation{{
		Prefix:   q.name + "/",
		Get:      true,
		KeysOnly: q.keysOnly,
		Limit:    api.MaxRows,
	}})
	result, err := q.c.Txn(ctx, q.table, api.Txn{Then: ops}, BatchOptions{})
	switch {
	case err != nil:
		return err
	case len(result.Results) != len(ops) || result.Incomplete:
		return fmt.Errorf("the answer lacks the contenders of lock %s", q.name)
	case result.Results[len(writes)].More:
		return &api.Error{Code: api.CodeTooLarge, Message: fmt.Sprintf("lock %s has more than %d contenders, or their rows exceed 1 MiB", q.name, api.MaxRows)}
	}
	q.cluster = q.c.nodes.Cluster()
	q.version, q.rows = result.Version, result.Results[len(writes)].Rows
	slices.SortStableFunc(q.rows, func(a, b api.HistoryRow) int { return cmp.Compare(a.Created.Index, b.Created.Index) })
	return nil
}

// reload reads the queue again. Unlike load, it keeps trying during an outage of the cluster.
func (q *queue) reload(ctx context.Context) error {
	for {
		err := q.load(ctx)
		if _, refusal := q.c.outlook(); err == nil || refusal != nil || isFinal(err) || !sleepInTime(ctx, maxResumePause) {
			return err
		}
	}
}

// describeHolder names the oldest contender, with its value if that can still be read.
func (q *queue) describeHolder(ctx context.Context) string {
	holder := q.rows[0]
	if !holder.Contends(q.name) {
		return fmt.Sprintf("the row %.200q, which is no contender: a lock owns all keys that begin with its name and a slash", holder.Key)
	}
	result, err := q.c.Txn(ctx, q.table, api.Txn{Then: []api.Operation{{Key: holder.Key, Get: true}}}, BatchOptions{})
	if err == nil && len(result.Results) == 1 && len(result.Results[0].Rows) == 1 {
		holder = result.Results[0].Rows[0]
	}
	if len(holder.Value) == 0 {
		return "lease " + holder.Lease.String()
	}
	return fmt.Sprintf("%.100q with lease %s", holder.Value, holder.Lease)
}

// awaitDelete waits until a row of the queue is deleted.
func (q *queue) awaitDelete(ctx context.Context, key string) error {
	w := watch{c: q.c, table: q.table, cluster: q.cluster, o: WatchOptions{Key: key, After: q.version}}
	return w.run(ctx, func(r api.Revision) bool {
		return !slices.ContainsFunc(r.Changes, func(c api.RowChange) bool { return c.Deleted })
	})
}

// follow calls f at once, and again after each change of the queue. It returns nil when f returns
// false. The caller must have called load first.
func (q *queue) follow(ctx context.Context, f func() bool) error {
	for f() {
		w := watch{c: q.c, table: q.table, cluster: q.cluster, o: WatchOptions{Prefix: q.name + "/", After: q.version}}
		err := w.run(ctx, func(r api.Revision) bool {
			q.apply(r)
			return f()
		})
		if api.CodeOf(err) != api.CodeCompacted {
			return err
		}
		if err = q.reload(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (q *queue) apply(r api.Revision) {
	q.version = r.Version
	for j := range r.Changes {
		change := &r.Changes[j]
		switch i := slices.IndexFunc(q.rows, func(row api.HistoryRow) bool { return row.Key == change.Key }); {
		case i < 0 && !change.Deleted:
			q.rows = append(q.rows, change.HistoryRow)
		case i < 0:
		case change.Deleted:
			q.rows = slices.Delete(q.rows, i, i+1)
		default:
			q.rows[i] = change.HistoryRow
		}
	}
}
