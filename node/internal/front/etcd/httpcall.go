package etcd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
)

// httpCall is a call that net/http carries, in JSON or in gRPC's frames.
type httpCall struct {
	w        http.ResponseWriter
	r        *http.Request
	control  *http.ResponseController
	client   *server.EtcdClient
	hurried  atomic.Bool
	lasts    bool             // the call is a stream, or waits for a lock
	download *server.Transfer // nil unless the call has one answer, which is large
}

func newHTTPCall(w http.ResponseWriter, r *http.Request, client *server.EtcdClient) *httpCall {
	return &httpCall{w: w, r: r, control: http.NewResponseController(w), client: client}
}

// serve runs a call to its end. leaderHeader is the header by which the client may require a leader.
func (x *httpCall) serve(ctx context.Context, m *method, c *call, client *server.EtcdClient, leaderHeader string) error {
	var helpers sync.WaitGroup
	defer helpers.Wait()
	if x.r.ProtoMajor == 2 {
		defer x.r.Body.Close() //nolint:errcheck // it only ends a pending receive
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer func() { x.download.End() }()
	x.lasts = m.lasts()
	c.receivers = &helpers
	c.requireLeader = x.r.Header.Get(leaderHeader) == rpctypes.MetadataHasLeader
	if x.lasts && c.ending != nil {
		helpers.Go(func() { x.hurry(ctx, c.ending) })
	}
	return c.s.serve(ctx, m, c, client)
}

// sendPart sends a part of a message. reservation may be nil.
func (x *httpCall) sendPart(part []byte, last bool, reservation *answer.Reservation) error {
	if !x.lasts && len(part) > answer.FreeBytes && x.download == nil {
		x.download = x.client.BeginTransfer(server.Download)
	}
	err := reservation.Send(x.client.Receiver(), x, part)
	if err == nil && last {
		err = x.control.Flush()
	}
	if err != nil {
		return fmt.Errorf("%w: %w", context.Canceled, err) // the client has left
	}
	return nil
}

// Write implements io.Writer for one chunk.
func (x *httpCall) Write(chunk []byte) (int, error) {
	x.expectRead()
	return x.w.Write(chunk)
}

// expectRead sets the deadline of the next write.
func (x *httpCall) expectRead() {
	timeout := kv.ChunkTimeout
	if x.hurried.Load() {
		timeout = closeAfter
	}
	_ = x.control.SetWriteDeadline(time.Now().Add(timeout)) // fails only on connections without deadlines
}

// hurry shortens the deadlines once a stream must end, so that a frozen client does not keep the port shut.
func (x *httpCall) hurry(ctx context.Context, ending <-chan struct{}) {
	select {
	case <-ending:
		x.hurried.Store(true)
		x.expectRead()
	case <-ctx.Done():
	}
}

// begin has nothing to count: net/http knows that the connection is busy.
func (*httpCall) begin() func() { return func() {} }

func (x *httpCall) cut() bool {
	cause := context.Cause(x.r.Context())
	return cause != nil && !errors.Is(cause, context.Canceled) // net/http's cause for a disconnect
}
