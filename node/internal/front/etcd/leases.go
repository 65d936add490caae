package etcd

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/process"
	"tidal/node/internal/sys/quota"
)

// renewalsInFlight bounds the renewals of one stream. Each is a log entry, so a client with many leases could not
// renew them in time one after another.
const renewalsInFlight = 256

// leaseIn returns the lease of an answer, or a lease with the TTL 0 if it has none.
func leaseIn(a *history.Answer) history.Lease {
	if len(a.Leases) == 0 {
		return history.Lease{}
	}
	return a.Leases[0]
}

func (c *call) grant(ctx context.Context, req *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	a, err := c.s.o.Rows.GrantLease(ctx, c.Caller, history.LeaseID(req.GetID()), req.GetTTL())
	if err != nil {
		return nil, err
	}
	l := leaseIn(a)
	return &pb.LeaseGrantResponse{Header: c.s.header(a.Header), ID: int64(l.ID), TTL: l.TTL}, nil
}

func (c *call) revoke(ctx context.Context, req *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	a, err := c.s.o.Rows.RevokeLease(ctx, c.Caller, history.LeaseID(req.GetID()))
	if err != nil {
		return nil, err
	}
	return &pb.LeaseRevokeResponse{Header: c.s.header(a.Header)}, nil
}

func (c *call) timeToLive(ctx context.Context, req *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	a, err := c.s.o.Rows.Lease(ctx, c.Caller, history.LeaseID(req.GetID()), req.GetKeys())
	if err != nil {
		return nil, err
	}
	out := &pb.LeaseTimeToLiveResponse{Header: c.s.header(a.Header), ID: req.GetID(), TTL: -1}
	for _, l := range a.Leases {
		out.TTL = l.Remaining
		out.GrantedTTL = l.TTL
		for _, key := range l.Keys {
			out.Keys = append(out.Keys, []byte(key))
		}
	}
	return out, nil
}

func (c *call) leases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	a, err := c.s.o.Rows.Leases(ctx, c.Caller)
	if err != nil {
		return nil, err
	}
	out := &pb.LeaseLeasesResponse{Header: c.s.header(a.Header), Leases: make([]*pb.LeaseStatus, len(a.Leases))}
	for i := range a.Leases {
		out.Leases[i] = &pb.LeaseStatus{ID: int64(a.Leases[i].ID)}
	}
	return out, nil
}

// renewal is a request of a keep-alive stream.
type renewal struct {
	id    int64
	begun time.Time
	room  quota.Part
	done  chan struct{} // closed when answer or err is set

	answer *history.Answer
	err    error
}

// serveKeepAlive renews leases concurrently. A renewal that finds no room waits for those before it, and then needs none.
// One that fails is repeated only while more may follow: a client that has sent its last one waits for the call's result.
func serveKeepAlive(ctx context.Context, c *call) error {
	var renewing sync.WaitGroup
	defer renewing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	requests, ended := receiveAll[pb.LeaseKeepAliveRequest](ctx, c)
	finished := make(chan struct{}, 1)
	closing := make(chan struct{})
	var queue []*renewal
	var last error // the result of the call once the queue is empty
	waits := false // the last of the queue has not started
	for ending := c.ending; requests != nil || len(queue) > 0; {
		if waits {
			r := queue[len(queue)-1]
			waits = len(queue) > 1 && !r.room.Try(callBytes)
			if waits {
				c.s.o.Rows.Meter().Delayed(quota.Renewals)
			} else {
				renewing.Go(func() { c.renew(ctx, r, closing, finished) })
			}
		}
		r, overdue := nextToAnswer(queue)
		var done <-chan struct{}
		if r != nil {
			done = r.done
		}
		more := requests
		if waits || len(queue) == renewalsInFlight {
			more = nil
		}
		select {
		case req := <-more:
			queue = append(queue, &renewal{id: req.GetID(), begun: time.Now(), room: c.s.renewals.For(c.Holder()), done: make(chan struct{})})
			waits = true
		case last = <-ended:
			requests = nil
			ending = nil
			close(closing)
		case <-ending:
			requests = nil
			ending = nil
			ended = nil
			last = errStopping
			close(closing)
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-finished:
		case <-overdue:
		case <-done:
			queue = slices.DeleteFunc(queue, func(other *renewal) bool { return other == r })
			if c.outlasts(r.err) {
				last = r.err
			} else if err := c.answerRenewal(ctx, r); err != nil {
				return err
			}
		}
	}
	return last
}

// nextToAnswer returns the first renewal that is done or younger than orderWait, or nil. overdue fires when later ones
// may pass it.
func nextToAnswer(queue []*renewal) (_ *renewal, overdue <-chan time.Time) {
	for _, r := range queue {
		if closed(r.done) {
			return r, nil
		}
		if left := orderWait - time.Since(r.begun); left > 0 {
			return r, time.After(left)
		}
	}
	return nil, nil
}

// renew repeats a renewal until closing is closed, and signals its end on finished.
func (c *call) renew(ctx context.Context, r *renewal, closing <-chan struct{}, finished chan<- struct{}) {
	process.GrowStack()
	defer c.begin()()
	r.err = c.persist(ctx, closing, func(ctx context.Context) error {
		return kv.RetryOnOverload(ctx, closing, func() (err error) {
			r.answer, err = c.s.o.Rows.RenewLease(ctx, c.Caller, history.LeaseID(r.id))
			return err
		})
	})
	r.room.Release()
	close(r.done)
	select {
	case finished <- struct{}{}:
	default:
	}
}

func (c *call) answerRenewal(ctx context.Context, r *renewal) error {
	if r.err != nil {
		return r.err
	}
	err := c.reply(ctx, &pb.LeaseKeepAliveResponse{Header: c.s.header(r.answer.Header), ID: r.id, TTL: leaseIn(r.answer).TTL}, nil)
	c.report(r.begun, err)
	return err
}
