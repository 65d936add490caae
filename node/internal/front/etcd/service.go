package etcd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"tidal/node/api"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/sleep"
)

const (
	// encodingBytes is the room that a message has beyond the limit of its request, as in etcd. A request just over the
	// limit thus gets the usual error.
	encodingBytes = 512 << 10
	// maxMessage is the size of the largest message, other than a transaction for a table with a higher limit.
	maxMessage = api.DefaultRequestBytes + encodingBytes

	// A call that is no stream counts as callBytes, for its goroutine and gRPC's state, and a message that waits for room
	// as its window. maxCallBytes bounds their sum.
	callBytes    = 16 << 10
	maxCallBytes = 342 << 20 // a share is 16,000 calls
	// A stream has several goroutines.
	streamBytes    = 32 << 10
	maxStreamBytes = 684 << 20 // a share is 16,000 streams
	// maxAnonymousBytes lets 4,096 calls of the health service be open.
	maxAnonymousBytes = 4096 * streamBytes * 4 / 3
	// maxRenewalBytes lets a client have 1,024 renewals in progress. More would not be faster, and their goroutines would
	// delay the requests of other tables.
	maxRenewalBytes = 1024 * callBytes * 4 / 3

	// orderWait is the time for which a request of a stream holds up later ones, so that they are answered in order as by etcd.
	orderWait = 250 * time.Millisecond
)

// Table is a table as this node knows it, without asking another.
type Table struct {
	ID        api.TableID
	Owner     string // "" while there is none
	Term      uint64
	Index     uint64   // of the last log entry that is known to be committed
	Full      []string // nodes with a replica whose disks are full
	SizeLimit int64    // 0: none
}

// Options configure a Service. All are required.
type Options struct {
	Node string // own id
	Rows *kv.Service
	// Progress is the interval of a watch's periodic progress.
	Progress time.Duration
	Cluster  func() api.ClusterID
	Members  func() []api.Member
	Ready    func() bool // what /readyz reports
	Table    func(name string) (Table, bool)
	// Used returns the bytes that count against a table's size limit, or 0 if they are unknown, and whether it is full.
	Used func(context.Context, api.TableID) (bytes uint64, full bool)
	// DiskUsage returns the bytes of this node's replica of a table.
	DiskUsage func(api.TableID) (uint64, error)
	Log       *slog.Logger
}

// Service serves the API on one node. It is safe for concurrent use.
type Service struct {
	o      Options
	member uint64
	byName map[string]*method
	byPath map[string]*method

	// The budgets are separate, so that a client that leaks streams or floods them does not keep out the calls of its table.
	calls, streams, renewals, anonymous *quota.Pool

	lastCluster atomic.Pointer[tableCluster]
}

// New returns a service.
func New(o Options) *Service {
	memory := o.Rows.Memory()
	s := &Service{
		o: o, member: memberID(o.Node), byName: map[string]*method{}, byPath: map[string]*method{},
		calls: quota.NewPool(memory.Scale(maxCallBytes)), streams: quota.NewPool(memory.Scale(maxStreamBytes)),
		renewals: quota.NewPool(maxRenewalBytes), anonymous: quota.NewPool(memory.Scale(maxAnonymousBytes)),
	}
	for _, m := range methods() {
		s.byName["/"+m.name] = &m
		for _, path := range m.paths {
			s.byPath[path] = &m
		}
	}
	return s
}

// transport carries the messages of one call. One goroutine may receive while another sends.
type transport interface {
	// receive reads the next request. The caller releases body, also after an error. It returns io.EOF after the last one.
	receive(ctx context.Context, m proto.Message, body *kv.Body) error
	// send empties the reservation of m, which may be nil, once the bytes have left.
	send(ctx context.Context, m proto.Message, reservation *answer.Reservation) error
	// begin counts a request that a drain must wait for, until end is called.
	begin() (end func())
	// cut reports whether the node has cut the call off.
	cut() bool
}

// call is one call of a method.
type call struct {
	transport
	kv.Caller

	s             *Service
	client        *server.EtcdClient
	record        *traffic.Request // nil unless the call counts as traffic
	requireLeader bool             // the client wants to learn that the table has no owner
	budgeted      bool             // a stream beyond its connection's freeStreams
	ending        <-chan struct{}  // closed when a stream must end
	receivers     *sync.WaitGroup  // for goroutines that receive: they return only after the call has ended
}

var errPanic = errors.New("a handler panicked")

// serve runs a call to its end. Its error is a gRPC status.
func (s *Service) serve(ctx context.Context, m *method, c *call, client *server.EtcdClient) (err error) {
	defer func() {
		if failure := recover(); failure != nil {
			s.o.Log.ErrorContext(ctx, "a handler panicked", "method", m.name, "panic", fmt.Sprint(failure), "stack", string(debug.Stack()))
			err = statusOf(api.AsError(errPanic), false)
		}
	}()
	c.client = client
	if m.open {
		return statusOf(c.executeOpen(ctx, m, client), false)
	}
	begun := time.Now()
	principal, err := client.Enter()
	if err == nil {
		defer client.Exit()
		c.Caller, err = s.o.Rows.EtcdCaller(principal)
		ctx, c.record = c.track(ctx, begun)
	}
	// The cluster has no tables and no grants for this client, so no request is read that could show whether the watch resumes.
	if m.name == watchMethod && api.CodeOf(err) == api.CodeTableNotFound {
		err = watchAwaitsRestore(c.Table)
	}
	if err == nil {
		err = c.execute(kv.ForEtcd(ctx), m, client)
	}
	c.record.End(refusalIn(err))
	client.AuditRefusal(principal, m.name, c.Table, err)
	// A stream reports its own requests. One that fails is a refusal too.
	if m.rows && (!m.streams || api.CodeOf(err) != "") {
		if m.lasts() {
			begun = time.Now()
		}
		c.report(begun, err)
	}
	if _, known := status.FromError(err); !known && api.CodeOf(err) == "" && ctx.Err() == nil && !errors.Is(err, context.Canceled) {
		s.o.Log.ErrorContext(ctx, "a request failed", "method", m.name, "error", err)
	}
	if err != nil && c.cut() {
		return errStopping
	}
	if c.Table == "" && api.CodeOf(err) == api.CodeForbidden && s.hasGrants(principal) { // etcd's text would not lead to --etcd
		return status.Error(codes.PermissionDenied, rpctypes.ErrPermissionDenied.Error()+": "+describe(api.AsError(err)))
	}
	return statusOf(explainTable(err, c.Table), c.requireLeader)
}

func (s *Service) hasGrants(p api.Principal) bool {
	a := s.o.Rows.Confinement(p)
	return a != nil && len(a.Grants) > 0
}

// execute serves an authorized call. A stream ends with the caller's grant.
func (c *call) execute(ctx context.Context, m *method, client *server.EtcdClient) error {
	if !m.lasts() {
		open := c.s.calls.For(c.Holder())
		if !open.Try(callBytes) {
			return c.tooManyCalls()
		}
		defer open.Release()
		defer client.Request()()
		defer c.begin()()
		return m.serve(ctx, c)
	}
	c.record.Detach()
	if c.budgeted {
		open := c.s.streams.For(c.Holder())
		if !open.Try(streamBytes) {
			c.s.o.Rows.Meter().Refused(quota.Streams)
			return errTooManyStreams
		}
		defer open.Release()
	}
	ctx, release := c.s.o.Rows.WhileAllowed(ctx, c.Caller, api.RoleReader)
	defer release()
	err := m.serve(ctx, c)
	if cause := context.Cause(ctx); api.CodeOf(cause) == api.CodeForbidden {
		return cause
	}
	return err
}

// executeOpen serves a call that needs no certificate. All such calls have one share together.
func (c *call) executeOpen(ctx context.Context, m *method, client *server.EtcdClient) error {
	if _, err := client.Enter(); err == nil { // or else its connection counts as idle, and may be closed
		defer client.Exit()
	}
	open := c.s.anonymous.For(quota.Holder{})
	if !open.Try(streamBytes) {
		return c.tooManyCalls()
	}
	defer open.Release()
	return m.serve(ctx, c)
}

func (c *call) tooManyCalls() error {
	c.s.o.Rows.Meter().Refused(quota.Calls)
	return &api.Error{Code: api.CodeTooMany, Message: "this client has too many open calls at node " + c.s.o.Node, RetryAfter: time.Second}
}

// report counts a request for the report of a roll.
func (c *call) report(begun time.Time, err error) {
	code := api.CodeOf(err)
	if _, known := status.FromError(err); !known && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) {
		code = api.AsError(err).Code
	}
	c.s.o.Rows.Report(kv.Outcome{Code: code, Took: time.Since(begun), Cut: err != nil && c.cut(), Limited: kv.IsLimited(err)})
}

// track begins the record of a request in the node's traffic. A call that lasts has one for each of its requests.
func (c *call) track(ctx context.Context, begun time.Time) (context.Context, *traffic.Request) {
	record := c.s.o.Rows.Track(traffic.Origin{Client: c.Principal.Name, Address: c.client.Address(), Table: c.Table}, begun)
	return record.Into(ctx), record
}

// tracked runs one request of a call that lasts. If the request fails, so does the call, which counts that refusal.
func (c *call) tracked(ctx context.Context, run func(context.Context) error) error {
	ctx, record := c.track(ctx, time.Now())
	defer record.End(nil)
	return run(ctx)
}

// persist runs one request of a stream, and repeats it through an outage or overload until stop is closed. The protocol
// could report its failure only by ending the stream, with all its watches or leases.
func (c *call) persist(ctx context.Context, stop <-chan struct{}, run func(context.Context) error) error {
	for pause := kv.FirstPause; ; pause = min(2*pause, kv.LastPause) {
		err := c.tracked(ctx, run)
		if !c.outlasts(err) || !sleep.OrWake(ctx, pause, stop) || closed(stop) {
			return err
		}
	}
}

// outlasts reports whether a stream waits for the end of a failure.
func (c *call) outlasts(err error) bool {
	code := api.CodeOf(err)
	if api.KindOf(code).Route || code == api.CodeNotReady {
		return !c.requireLeader
	}
	return code == api.CodeTooMany
}

func refusalIn(err error) *api.Error {
	refusal, _ := errors.AsType[*api.Error](err)
	return refusal
}

// reply sends a response as transport.send does, and counts its bytes.
func (c *call) reply(ctx context.Context, m proto.Message, reservation *answer.Reservation) error {
	c.record.Sent(proto.Size(m))
	return c.send(ctx, m, reservation)
}

// message is the pointer type of a protobuf message.
type message[T any] interface {
	*T
	proto.Message
}

// unary adapts a function from a request to a response.
func unary[Q any, P message[Q], R proto.Message](f func(*call, context.Context, P) (R, error)) handler {
	return func(ctx context.Context, c *call) error {
		req := P(new(Q))
		var body kv.Body
		defer body.Release()
		if err := c.receiveOne(ctx, req, &body); err != nil {
			return err
		}
		reservation := c.s.o.Rows.Answers().Reserve(c.Holder())
		defer reservation.Release()
		reserving := answer.With(ctx, reservation)
		var resp R
		err := kv.RetryOnOverload(ctx, c.client.Leaving(), func() (err error) {
			if err = reservation.AwaitLacked(ctx); err != nil {
				return err
			}
			if resp, err = f(c, reserving, req); err != nil {
				reservation.Release()
			}
			return err
		})
		body.Release() // a slow reader holds no upload permit
		if err != nil {
			return err
		}
		return c.reply(ctx, resp, reservation)
	}
}

// maxBytes returns the size of the largest message of a kind.
func (c *call) maxBytes(m proto.Message) int {
	if _, txn := m.(*pb.TxnRequest); txn {
		return c.s.o.Rows.Limits(c.Table).Bytes + encodingBytes
	}
	return maxMessage
}

// receiveOne receives the only request of a call.
func (c *call) receiveOne(ctx context.Context, req proto.Message, body *kv.Body) error {
	err := c.receive(ctx, req, body)
	if errors.Is(err, io.EOF) {
		return status.Error(codes.InvalidArgument, "tidal: the call has no request")
	}
	return err
}

// receiveAll passes on the requests of a stream until ctx ends. ended then gets the cause, or nil after the last request.
func receiveAll[Q any, P message[Q]](ctx context.Context, c *call) (requests <-chan P, ended <-chan error) {
	out := make(chan P)
	end := make(chan error, 1)
	c.receivers.Go(func() {
		var body kv.Body
		defer body.Release()
		for {
			req := P(new(Q))
			if err := c.receive(ctx, req, &body); errors.Is(err, io.EOF) {
				end <- nil
				return
			} else if err != nil {
				end <- err
				return
			}
			select {
			case out <- req:
				body.Release()
			case <-ctx.Done():
				end <- ctx.Err()
				return
			}
		}
	})
	return out, end
}
