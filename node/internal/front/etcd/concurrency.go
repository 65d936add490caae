package etcd

import (
	"cmp"
	"context"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/watch"
	"tidal/node/internal/sys/answer"
)

// etcd's errors of elections.
var (
	errNotLeader     = status.Error(codes.Unknown, "election: not leader")
	errNoLeader      = status.Error(codes.Unknown, "election: no leader")
	errMissingLeader = status.Error(codes.Unknown, `"leader" field must be provided`)
)

func (c *call) campaign(ctx context.Context, req *v3electionpb.CampaignRequest) (*v3electionpb.CampaignResponse, error) {
	k := &contender{name: req.GetName(), lease: history.LeaseID(req.GetLease()), value: req.GetValue(), proclaims: true}
	h, err := c.contend(ctx, k)
	if err != nil {
		return nil, err
	}
	leader := &v3electionpb.LeaderKey{Name: k.name, Key: []byte(k.row.Key), Rev: k.row.Created, Lease: int64(k.lease)}
	return &v3electionpb.CampaignResponse{Header: c.s.header(h), Leader: leader}, nil
}

func (c *call) proclaim(ctx context.Context, req *v3electionpb.ProclaimRequest) (*v3electionpb.ProclaimResponse, error) {
	leader := req.GetLeader()
	if leader == nil {
		return nil, errMissingLeader
	}
	put := &history.Put{Key: string(leader.GetKey()), Value: req.GetValue(), Lease: history.LeaseID(leader.GetLease()), KeepLease: leader.GetLease() == 0}
	h, result, err := c.run(ctx, &history.Txn{If: createdAt(put.Key, leader.GetRev()), Then: []history.Op{{Put: put}}}, false)
	if err == nil && !result.Succeeded {
		return nil, errNotLeader
	}
	return &v3electionpb.ProclaimResponse{Header: h}, asInRecipes(err)
}

func (c *call) resign(ctx context.Context, req *v3electionpb.ResignRequest) (*v3electionpb.ResignResponse, error) {
	leader := req.GetLeader()
	if leader == nil {
		return nil, errMissingLeader
	}
	key := string(leader.GetKey())
	h, _, err := c.run(ctx, &history.Txn{If: createdAt(key, leader.GetRev()), Then: []history.Op{{Delete: &history.Delete{Span: history.Key(key)}}}}, false)
	return &v3electionpb.ResignResponse{Header: h}, err
}

func (c *call) leader(ctx context.Context, req *v3electionpb.LeaderRequest) (*v3electionpb.LeaderResponse, error) {
	h, result, err := c.run(ctx, only(history.Op{Range: oldest(req.GetName())}), false)
	if err != nil {
		return nil, err
	}
	rows := result.Results[0].Rows
	if len(rows) == 0 {
		return nil, errNoLeader
	}
	return &v3electionpb.LeaderResponse{Header: h, Kv: keyValue(&rows[0])}, nil
}

// serveObserve sends the leader of an election, each of its proclamations, and then the next leader.
func serveObserve(ctx context.Context, c *call) error {
	var req v3electionpb.LeaderRequest
	var body kv.Body
	defer body.Release()
	err := c.receiveOne(ctx, &req, &body)
	room := c.s.o.Rows.Answers().Reserve(c.Holder())
	defer room.Release()
	for err == nil {
		err = c.observeLeader(ctx, req.GetName(), room)
	}
	return err
}

// observeLeader waits for a leader if there is none, and returns nil once its term has ended.
func (c *call) observeLeader(ctx context.Context, name []byte, room *answer.Reservation) error {
	a, err := c.step(ctx, only(history.Op{Range: oldest(name)}), room)
	if err != nil {
		return err
	}
	send := func(h history.Header, row *history.Row) error {
		room.SendTo(c.client.Receiver()) // it stays, for the later events of a notice
		return c.reply(ctx, &v3electionpb.LeaderResponse{Header: c.s.header(h), Kv: keyValue(row)}, nil)
	}
	w := watch.Watch{Span: queueOf(name), Start: a.Revision + 1}
	leader := ""
	if rows := a.Result.Results[0].Rows; len(rows) > 0 {
		w.Span = history.Key(rows[0].Key)
		leader = rows[0].Key
		if err = send(a.Header, &rows[0]); err != nil {
			return err
		}
	}
	return c.follow(ctx, room, func(n *watch.Notice) (more bool, _ error) {
		defer room.Release()
		for i := range n.Events {
			e := &n.Events[i]
			leader = cmp.Or(leader, e.Row.Key) // the queue was empty
			if e.Row.Key != leader {
				continue
			}
			if e.Deleted {
				return false, nil
			}
			n.Header.Revision = e.Row.Modified
			if err := send(n.Header, &e.Row); err != nil {
				return false, err
			}
		}
		return true, nil
	}, w)
}

func (c *call) lock(ctx context.Context, req *v3lockpb.LockRequest) (*v3lockpb.LockResponse, error) {
	k := &contender{name: req.GetName(), lease: history.LeaseID(req.GetLease())}
	h, err := c.contend(ctx, k)
	if err != nil {
		return nil, err
	}
	return &v3lockpb.LockResponse{Header: c.s.header(h), Key: []byte(k.row.Key)}, nil
}

func (c *call) unlock(ctx context.Context, req *v3lockpb.UnlockRequest) (*v3lockpb.UnlockResponse, error) {
	h, _, err := c.run(ctx, only(history.Op{Delete: &history.Delete{Span: history.Key(string(req.GetKey()))}}), false)
	return &v3lockpb.UnlockResponse{Header: h}, err
}
