package load_test

import (
	"bytes"
	"cmp"
	"context"
	endian "encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"tidal/node/api"
)

type protocol string

const (
	overHTTP    protocol = "http"
	overStream  protocol = "stream"
	overGRPC    protocol = "grpc"
	overGateway protocol = "gateway"
)

func protocols() []protocol { return []protocol{overHTTP, overStream, overGRPC, overGateway} }

// encodedRequest is ready to be sent. On a stream it has only a body, which is a frame.
type encodedRequest struct {
	protocol     protocol
	method, path string
	body         []byte
}

// httpRequest encodes a request for a path below a table.
func httpRequest(method, table, path string, body []byte) []encodedRequest {
	return []encodedRequest{{overHTTP, method, "/v1/tables/" + table + path, body}}
}

// streamRequest encodes a call as node/internal/format/wire does, which this package cannot import.
func streamRequest(op api.Op, table, key string, value []byte) []encodedRequest {
	const frameCall, id, rowMethod, noTimeout, format, noFlags = 7, 1, 1, 0, 1, 0
	call := []byte{id, rowMethod, noTimeout, format, noFlags, byte(op)}
	call = protowire.AppendString(call, table)
	call = protowire.AppendString(call, key)
	call = protowire.AppendBytes(call, value)
	length := endian.BigEndian.AppendUint32(nil, uint32(len(call)))
	return []encodedRequest{{protocol: overStream, body: slices.Concat(length, []byte{frameCall}, call)}}
}

// etcdRequests encodes a call for gRPC and for the gateway. A stream takes several copies of the message.
func etcdRequests(method, path string, m proto.Message, copies int) []encodedRequest {
	const uncompressed = 0
	message := mustEncode(proto.Marshal(m))
	header := endian.BigEndian.AppendUint32([]byte{uncompressed}, uint32(len(message)))
	return []encodedRequest{
		{overGRPC, http.MethodPost, "/etcdserverpb." + method, bytes.Repeat(slices.Concat(header, message), copies)},
		{overGateway, http.MethodPost, "/v3/" + path, bytes.Repeat(mustEncode(protojson.Marshal(m)), copies)},
	}
}

func mustEncode(encoded []byte, err error) []byte {
	if err != nil {
		panic(err)
	}
	return encoded
}

// refusedError is a node's refusal, in the words of its protocol.
type refusedError string

func (e refusedError) Error() string { return string(e) }

func readRefusal(r io.Reader) error {
	text, err := io.ReadAll(r)
	return cmp.Or[error](err, refusedError(text))
}

// callerConn is the connection of one caller. It neither retries nor decodes.
type callerConn struct {
	base   string
	conn   *http.ClientConn
	stream io.ReadWriteCloser // after an upgrade
}

func dialCaller(ctx context.Context, tr *http.Transport, address string, p protocol) (*callerConn, error) {
	conn, err := tr.NewClientConn(ctx, "https", address)
	if err != nil {
		return nil, err
	}
	c := &callerConn{base: "https://" + address, conn: conn}
	if p == overStream {
		err = c.upgrade(ctx)
	}
	if err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (c *callerConn) upgrade(ctx context.Context) error {
	header := http.Header{"Connection": {"Upgrade"}, "Upgrade": {"tidal-client/1"}}
	res, err := c.roundTrip(ctx, encodedRequest{method: http.MethodGet, path: "/v1/stream"}, header) //nolint:bodyclose // by close
	if err != nil {
		return err
	}
	c.stream = res.Body.(io.ReadWriteCloser)
	return nil
}

func (c *callerConn) close() {
	if c.stream != nil {
		_ = c.stream.Close()
	}
	_ = c.conn.Close()
}

// send sends a request, and reads only as much as tells an answer from a refusal.
func (c *callerConn) send(ctx context.Context, r encodedRequest) (io.Reader, error) {
	if r.protocol == overStream {
		return c.sendFrame(r.body)
	}
	header := http.Header{}
	if r.protocol == overGRPC {
		header.Set("Content-Type", "application/grpc")
	}
	res, err := c.roundTrip(ctx, r, header) //nolint:bodyclose // it is read to its end, or the connection is closed
	if err != nil {
		return nil, err
	}
	return responseReader{res}, grpcRefusal(res.Header)
}

func (c *callerConn) roundTrip(ctx context.Context, r encodedRequest, header http.Header) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, r.method, c.base+r.path, bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	res, err := c.conn.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if res.StatusCode >= http.StatusBadRequest {
		// The answer to HEAD has no body.
		return nil, fmt.Errorf("%s: %w", res.Status, readRefusal(res.Body))
	}
	return res, nil
}

func (c *callerConn) sendFrame(frame []byte) (io.Reader, error) {
	if _, err := c.stream.Write(frame); err != nil {
		return nil, err
	}
	var head struct {
		Length uint32 // of what follows Kind
		Kind   byte
	}
	// Skip the frames before the reply, such as the pongs that a node sends while it reads slowly.
	const frameReply = 8
	for head.Kind != frameReply {
		if _, err := io.CopyN(io.Discard, c.stream, int64(head.Length)); err != nil {
			return nil, err
		}
		if err := endian.Read(c.stream, endian.BigEndian, &head); err != nil {
			return nil, err
		}
	}
	var reply struct{ ID, Failed byte }
	if err := endian.Read(c.stream, endian.BigEndian, &reply); err != nil {
		return nil, err
	}
	rest := io.LimitReader(c.stream, int64(head.Length)-2)
	if reply.Failed != 0 {
		return nil, readRefusal(rest)
	}
	return rest, nil
}

// responseReader reads a body, and ends with the refusal in gRPC's trailer if there is one.
type responseReader struct{ res *http.Response }

func (r responseReader) Read(p []byte) (int, error) {
	n, err := r.res.Body.Read(p)
	if errors.Is(err, io.EOF) {
		err = cmp.Or(grpcRefusal(r.res.Trailer), err)
	}
	return n, err
}

func grpcRefusal(h http.Header) error {
	status := h.Get("Grpc-Status")
	if status == "" || status == "0" {
		return nil
	}
	return refusedError(h.Get("Grpc-Message"))
}
