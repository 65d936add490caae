package etcd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/watch"
	"tidal/node/internal/sys/answer"
)

// The contenders for a lock or an election have rows below its name, which end in their leases. The oldest row holds
// it. etcd's client-side recipes and `tidal lock` follow the same convention, so they all exclude each other.

// orphanTTL is the TTL, in seconds, of the lease that a contender without one gets.
const orphanTTL = 60

var errSessionExpired = status.Error(codes.Unknown, "mutex: session is expired")

// contender is a place in the queue of a lock or an election.
type contender struct {
	name  []byte
	lease history.LeaseID
	value []byte
	// proclaims means that a contender that is in the queue already gets the value.
	proclaims bool

	row history.Row // without its value, once it is in the queue
}

func queueOf(name []byte) history.Span { return history.Prefix(string(name) + "/") }

// oldest reads the row that holds the lock or leads the election of a name.
func oldest(name []byte) *history.Range {
	return &history.Range{Span: queueOf(name), SortBy: history.FieldCreated, Limit: 1}
}

func createdAt(key string, revision int64) []history.Compare {
	return []history.Compare{{Span: history.Key(key), Field: history.FieldCreated, Number: revision}}
}

// step runs one transaction of a call that lasts. A drain waits for it. room gets the reservation of its answer.
func (c *call) step(ctx context.Context, t *history.Txn, room *answer.Reservation) (a *history.Answer, err error) {
	defer c.begin()()
	defer room.Rest()
	err = c.tracked(ctx, func(ctx context.Context) error {
		return kv.RetryOnOverload(ctx, c.client.Leaving(), func() (failed error) {
			a, failed = c.s.o.Rows.Txn(answer.With(ctx, room), c.Caller, t)
			return failed
		})
	})
	return a, err
}

// contend returns once the contender is the first of its queue. One that gives up leaves the queue. One whose node stops
// stays, and has the same place when it calls again.
func (c *call) contend(ctx context.Context, k *contender) (history.Header, error) {
	// A client that gives up during a write must not leave a row that nobody knows of.
	steady := context.WithoutCancel(ctx)
	if k.lease == 0 {
		a, err := c.s.o.Rows.GrantLease(ctx, c.Caller, 0, orphanTTL)
		if err != nil {
			return history.Header{}, err
		}
		k.lease = leaseIn(a).ID
	}
	h, first, err := c.enter(steady, k)
	if err != nil || first {
		return h, asInRecipes(err)
	}
	h, err = c.awaitTurn(ctx, k)
	if err != nil && ctx.Err() != nil && !c.cut() && !closed(c.ending) {
		_, _ = c.step(steady, k.exit(), answer.From(ctx)) // after a failure the row ends with its lease
	}
	return h, err
}

// asInRecipes gives a missing lease the code that it has in etcd's services Lock and Election.
func asInRecipes(err error) error {
	if api.CodeOf(err) == api.CodeLeaseNotFound {
		return status.Error(codes.Unknown, rpctypes.ErrLeaseNotFound.Error())
	}
	return err
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// enter puts the contender into its queue, unless it is there, and reports whether it is the first.
func (c *call) enter(ctx context.Context, k *contender) (_ history.Header, first bool, _ error) {
	key := fmt.Sprintf("%s/%x", k.name, int64(k.lease))
	put := history.Op{Put: &history.Put{Key: key, Value: k.value, Lease: k.lease}}
	own := history.Op{Range: &history.Range{Span: history.Key(key)}}
	holder := history.Op{Range: oldest(k.name)}
	holder.Range.KeysOnly = true
	t := &history.Txn{If: createdAt(key, 0), Then: []history.Op{put, own, holder}, Else: []history.Op{own, holder}}
	for {
		a, err := c.step(ctx, t, answer.From(ctx))
		if err != nil {
			return history.Header{}, false, err
		}
		if a.Lost {
			return a.Header, false, rpctypes.ErrGRPCTimeout
		}
		reads := a.Result.Results[len(a.Result.Results)-2:]
		k.row = reads[0].Rows[0]
		first = reads[1].Rows[0].Key == key
		outdated := k.proclaims && !bytes.Equal(k.row.Value, k.value)
		k.row.Value = nil
		if a.Result.Succeeded || (first && !outdated) {
			return a.Header, first, nil
		}
		t = &history.Txn{Then: t.Then} // a new version also keeps a waiter's row from the exit of an earlier call
	}
}

// awaitTurn waits until no older row is left in the contender's queue.
func (c *call) awaitTurn(ctx context.Context, k *contender) (history.Header, error) {
	look := &history.Txn{If: createdAt(k.row.Key, k.row.Created), Then: []history.Op{{Range: &history.Range{
		Span: queueOf(k.name), Created: history.Bounds{Max: k.row.Created - 1}, SortBy: history.FieldCreated, Descending: true, Limit: 1, KeysOnly: true,
	}}}}
	room := answer.From(ctx)
	for {
		a, err := c.step(ctx, look, room)
		if err != nil {
			return history.Header{}, err
		}
		if !a.Result.Succeeded {
			return a.Header, errSessionExpired
		}
		ahead := a.Result.Results[0].Rows
		if len(ahead) == 0 {
			return a.Header, nil
		}
		deleted := func(key string) watch.Watch {
			return watch.Watch{Span: history.Key(key), Start: a.Revision + 1, NoPuts: true}
		}
		err = c.follow(ctx, room, func(*watch.Notice) (bool, error) { return false, nil }, deleted(ahead[0].Key), deleted(k.row.Key))
		if err != nil {
			return a.Header, err
		}
	}
}

// exit returns the transaction by which a waiter leaves. It spares a row that a later call has taken over, and one that
// has become the first: a later call may have been told that it holds the lock.
func (k *contender) exit() *history.Txn {
	key := history.Key(k.row.Key)
	return &history.Txn{
		If: []history.Compare{{Span: queueOf(k.name), Field: history.FieldCreated, Relation: history.Greater, Number: k.row.Created - 1}},
		Else: []history.Op{{Txn: &history.Txn{
			If:   []history.Compare{{Span: key, Field: history.FieldModified, Number: k.row.Modified}},
			Then: []history.Op{{Delete: &history.Delete{Span: key}}},
		}}},
	}
}

// follow passes on the events of some watches while more is true. It returns nil also if events are compacted, so the
// caller must read the rows again.
func (c *call) follow(ctx context.Context, room *answer.Reservation, take func(*watch.Notice) (more bool, _ error), watches ...watch.Watch) error {
	room.Release()
	defer room.Release()
	stream, err := c.s.o.Rows.Watch(c.Caller, watch.Options{RequireOwner: c.requireLeader, Room: room})
	if err != nil {
		return err
	}
	defer stream.Close()
	var helper sync.WaitGroup
	defer helper.Wait()
	ctx, cancel := context.WithCancel(answer.With(ctx, nil)) // the table's feed inherits the values
	defer cancel()
	helper.Go(func() {
		select {
		case <-c.ending:
			stream.End(errStopping)
		case <-ctx.Done():
		}
	})
	for i, w := range watches {
		if err = stream.Add(ctx, watch.ID(i+1), w); err != nil {
			return err
		}
	}
	for {
		n, err := stream.Next(ctx)
		if err = cmp.Or(err, n.Err); err != nil || n.Kind == watch.Compacted {
			return err
		}
		if n.Kind != watch.Events {
			continue
		}
		if more, err := take(&n); err != nil || !more {
			return err
		}
	}
}
