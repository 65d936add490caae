package faults_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/sleep"
)

// library is the client library of an application. It works on appTable.
type library interface {
	// call makes one get or put. A missing row and a condition that fails are no errors.
	call(ctx context.Context, key string, a asked) (told, error)
	// watch delivers the changes after a revision, until it fails or ctx ends.
	watch(ctx context.Context, prefix string, after uint64, deliver func(rowChange)) error
	// lease grants a lease of appTTL, and calls alive at the grant and each renewal. It returns when the lease is lost or ctx ends.
	lease(ctx context.Context, alive func()) error
}

// rowChange is an event of a watch.
type rowChange struct {
	revision   uint64
	key, value string
}

// goLibrary is the Go client.
type goLibrary struct {
	cl    *client.Client
	table api.TableID
}

func (g goLibrary) call(ctx context.Context, key string, a asked) (told, error) {
	if a.kind == actGet {
		row, err := g.cl.Get(ctx, appTable, key, client.ReadOptions{})
		if api.CodeOf(err) == api.CodeRowNotFound {
			return told{known: true}, nil
		}
		return told{known: err == nil, at: row.Version.Index, value: string(row.Value)}, err
	}
	o := client.WriteOptions{IfAbsent: a.absent}
	if a.match != 0 {
		o.IfMatch = []api.Version{{Table: g.table, Index: a.match}}
	}
	version, err := g.cl.Put(ctx, appTable, key, []byte(a.value), o)
	if e, ok := errors.AsType[*api.Error](err); ok && e.Code == api.CodePreconditionFailed {
		return told{known: true, failed: true, at: e.At.Index}, nil
	}
	return told{known: err == nil, at: version.Index}, err
}

func (g goLibrary) watch(ctx context.Context, prefix string, after uint64, deliver func(rowChange)) error {
	o := client.WatchOptions{Prefix: prefix, After: api.Version{Table: g.table, Index: after}}
	for revision, err := range g.cl.Watch(ctx, appTable, o) {
		if err != nil {
			return err
		}
		for _, c := range revision.Changes {
			deliver(rowChange{revision.Version.Index, c.Key, string(c.Value)})
		}
	}
	return errors.New("it gave no cause")
}

func (g goLibrary) lease(ctx context.Context, alive func()) error {
	session, err := g.cl.NewSession(ctx, appTable, appTTL)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close(ctx) }() // otherwise the lease expires
	held, cancel := session.Context(ctx)
	defer cancel()
	var last time.Time
	for sleep.For(held, 20*time.Millisecond) {
		if expires := session.Expires(); expires.After(last) {
			last = expires
			alive()
		}
	}
	return context.Cause(held)
}

// etcdLibrary speaks etcd's API over gRPC. It repeats no call, and resumes no stream.
type etcdLibrary struct{ conn *grpc.ClientConn }

func (e etcdLibrary) call(ctx context.Context, key string, a asked) (told, error) {
	ctx, cancel := context.WithTimeout(ctx, client.DefaultTimeout)
	defer cancel()
	kv := etcdserverpb.NewKVClient(e.conn)
	get := &etcdserverpb.RangeRequest{Key: []byte(key)}
	if a.kind == actGet {
		res, err := kv.Range(ctx, get)
		if err != nil {
			return told{}, err
		}
		return ranged(res), nil
	}
	put := &etcdserverpb.PutRequest{Key: []byte(key), Value: []byte(a.value)}
	if a.match == 0 && !a.absent {
		res, err := kv.Put(ctx, put)
		return told{known: err == nil, at: uint64(res.GetHeader().GetRevision())}, err
	}
	revision := &etcdserverpb.Compare_ModRevision{ModRevision: int64(a.match)}
	res, err := kv.Txn(ctx, &etcdserverpb.TxnRequest{
		Compare: []*etcdserverpb.Compare{{Key: []byte(key), Target: etcdserverpb.Compare_MOD, TargetUnion: revision}},
		Success: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: put}}},
		Failure: []*etcdserverpb.RequestOp{{Request: &etcdserverpb.RequestOp_RequestRange{RequestRange: get}}},
	})
	if err != nil {
		return told{}, err
	}
	if res.GetSucceeded() {
		return told{known: true, at: uint64(res.GetHeader().GetRevision())}, nil
	}
	found := ranged(res.GetResponses()[0].GetResponseRange())
	return told{known: true, failed: true, at: found.at}, nil
}

// ranged converts the answer to a range of one key.
func ranged(res *etcdserverpb.RangeResponse) told {
	rows := res.GetKvs()
	if len(rows) == 0 {
		return told{known: true}
	}
	return told{known: true, at: uint64(rows[0].GetModRevision()), value: string(rows[0].GetValue())}
}

func (e etcdLibrary) watch(ctx context.Context, prefix string, after uint64, deliver func(rowChange)) error {
	stream, err := etcdserverpb.NewWatchClient(e.conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &etcdserverpb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(prefix + "~"), StartRevision: int64(after) + 1}
	request := &etcdserverpb.WatchRequest{RequestUnion: &etcdserverpb.WatchRequest_CreateRequest{CreateRequest: create}}
	if err = stream.Send(request); err != nil {
		return err
	}
	for {
		res, err := stream.Recv()
		if err != nil {
			return err
		}
		if res.GetCanceled() {
			return fmt.Errorf("cancelled: %v", res)
		}
		for _, event := range res.GetEvents() {
			row := event.GetKv()
			deliver(rowChange{uint64(row.GetModRevision()), string(row.GetKey()), string(row.GetValue())})
		}
	}
}

// lease renews after a third of the TTL, and gives up after a TTL without an answer, as etcd's client does.
func (e etcdLibrary) lease(ctx context.Context, alive func()) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	expiry := time.AfterFunc(appTTL, func() { cancel(errors.New("no answer within the TTL")) })
	defer expiry.Stop()
	err := e.renew(ctx, func() {
		expiry.Reset(appTTL)
		alive()
	})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (e etcdLibrary) renew(ctx context.Context, alive func()) error {
	leases := etcdserverpb.NewLeaseClient(e.conn)
	granted, err := leases.LeaseGrant(ctx, &etcdserverpb.LeaseGrantRequest{TTL: int64(appTTL / time.Second)})
	if err != nil {
		return err
	}
	stream, err := leases.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	alive()
	for sleep.For(ctx, appTTL/3) {
		if err = stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: granted.GetID()}); err != nil {
			return err
		}
		res, err := stream.Recv()
		if err != nil {
			return err
		}
		if res.GetTTL() <= 0 {
			return errors.New("it has expired")
		}
		alive()
	}
	return ctx.Err()
}
