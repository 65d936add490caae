package etcd

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/reflect/protoreflect"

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

// writeMessage writes a response as protojson would with UseProtoNames. That package builds all of the text in memory,
// and varies its spacing on purpose, while shell scripts match etcd's output by text. No response has a map or a float.
func writeMessage(out *answer.Writer, m protoreflect.Message) {
	out.Text("{")
	fields := m.Descriptor().Fields()
	separator := `"`
	for i := range fields.Len() {
		f := fields.Get(i)
		if !m.Has(f) {
			continue
		}
		out.Text(separator)
		out.Text(string(f.Name()))
		out.Text(`":`)
		separator = `,"`
		if f.IsList() {
			writeList(out, f, m.Get(f).List())
		} else {
			writeValue(out, f, m.Get(f))
		}
	}
	out.Text("}")
}

func writeList(out *answer.Writer, f protoreflect.FieldDescriptor, list protoreflect.List) {
	out.Text("[")
	for i := 0; i < list.Len() && !out.Failed(); i++ {
		if i > 0 {
			out.Text(",")
		}
		writeValue(out, f, list.Get(i))
	}
	out.Text("]")
}

func writeValue(out *answer.Writer, f protoreflect.FieldDescriptor, v protoreflect.Value) {
	text := out.Spare()
	switch f.Kind() {
	case protoreflect.MessageKind:
		writeMessage(out, v.Message())
		return
	case protoreflect.BytesKind:
		text = append(base64.StdEncoding.AppendEncode(append(text, '"'), v.Bytes()), '"')
	case protoreflect.Int64Kind:
		text = append(strconv.AppendInt(append(text, '"'), v.Int(), 10), '"')
	case protoreflect.Uint64Kind:
		text = append(strconv.AppendUint(append(text, '"'), v.Uint(), 10), '"')
	case protoreflect.EnumKind:
		text = appendString(text, string(f.Enum().Values().ByNumber(v.Enum()).Name()))
	case protoreflect.StringKind:
		text = appendString(text, v.String())
	default: // a bool, or a number of 32 bits
		text = append(text, v.String()...)
	}
	out.Bytes(text)
}

func appendString(text []byte, s string) []byte {
	buf := bytes.NewBuffer(text)
	e := json.NewEncoder(buf)
	e.SetEscapeHTML(false)
	_ = e.Encode(s) //nolint:errchkjson // a string never fails
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n"))
}
