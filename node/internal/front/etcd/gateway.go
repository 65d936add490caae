package etcd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
	"tidal/node/kit/usertext"
)

const (
	statusClientLeft = 499
)

// ServeJSON answers /version and the paths of the JSON gateway.
func (s *Service) ServeJSON(w http.ResponseWriter, r *http.Request, client *server.EtcdClient, body server.ReadBody) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	x := &exchange{httpCall: newHTTPCall(w, r, client), body: body}
	if r.URL.Path == "/version" {
		if x.allows(http.MethodGet, http.MethodHead) {
			_ = x.write(http.StatusOK, fmt.Appendf(nil, `{"etcdserver":%[1]q,"etcdcluster":%[1]q,"storage":%[1]q}`, version), true, nil) // the client may have left
		}
		return
	}
	if !x.allows(http.MethodPost) {
		return
	}
	_, path, _ := strings.Cut(r.URL.Path[1:], "/")
	m := s.byPath["/"+path]
	if m == nil {
		m = unknownMethod("/" + path)
	}
	x.streams = m.streams
	x.call = &call{transport: x, s: s}
	if m.waits {
		x.call.ending = client.Leaving()
	}
	if m.streams && m.waits && r.ProtoMajor == 1 && r.ProtoMinor == 1 {
		x.takeOverChunks()
		defer x.endChunks()
	}
	if err := x.serve(r.Context(), m, x.call, client, "Grpc-Metadata-"+rpctypes.MetadataRequireLeaderKey); err != nil {
		x.fail(status.Convert(err))
	}
}

// exchange is a request of the gateway and its response. It implements transport.
type exchange struct {
	*httpCall

	body    server.ReadBody
	call    *call
	streams bool
	chunks  bool // the exchange writes the chunks of HTTP/1.1 itself

	requests *json.Decoder // nil until the body is read
	held     *kv.Body      // likewise
	wrote    bool
}

// takeOverChunks lets a message be one chunk, because some clients parse each chunk alone. net/http would need all of it
// in one write, in which a client that does not read cannot be told from a slow one.
func (x *exchange) takeOverChunks() {
	h := x.w.Header()
	h.Set("Connection", "close")
	h.Set("Transfer-Encoding", "identity")       // makes net/http send the bytes as they are, and is not sent itself
	h["transfer-encoding"] = []string{"chunked"} // net/http passes it on because it is not canonical
	x.chunks = true
}

func (x *exchange) endChunks() {
	_ = x.write(http.StatusOK, []byte("0\r\n\r\n"), true, nil) // the client may have left
}

// allows reports whether the request has one of the methods, and refuses it otherwise.
func (x *exchange) allows(methods ...string) bool {
	if slices.Contains(methods, x.r.Method) {
		return true
	}
	x.w.Header().Set("Allow", strings.Join(methods, ", "))
	x.writeError(http.StatusMethodNotAllowed, status.New(codes.Unimplemented, "tidal: this path takes "+methods[0]))
	return false
}

// receive returns the next JSON value of the body. An empty body is one empty request.
func (x *exchange) receive(ctx context.Context, m proto.Message, _ *kv.Body) error {
	if x.requests == nil {
		body, held, err := x.body(x.call.Holder(), x.maxBody(m))
		if api.CodeOf(err) == api.CodeTooLarge {
			return rpctypes.ErrGRPCRequestTooLarge
		} else if err != nil {
			return err
		}
		if bytes.Count(body, []byte("{")) > 2*history.MaxParts { // as in takeParts
			return rpctypes.ErrGRPCTooManyOps
		}
		body = bytes.TrimSpace(usertext.Decode(body))
		x.requests = json.NewDecoder(bytes.NewReader(body))
		x.held = held
		if len(body) == 0 {
			return nil
		}
	}
	if err := x.held.Decode(ctx, func() error { return x.decode(m) }); err != nil {
		return err
	}
	size := proto.Size(m)
	x.call.record.Received(size)
	return x.held.Grow(ctx, size)
}

// maxBody returns the size of the largest body. Keys and values are in base64, and each operation has names.
func (x *exchange) maxBody(m proto.Message) int {
	const namesBytes = 64
	return x.call.maxBytes(m)*4/3 + namesBytes*(x.call.s.o.Rows.Limits(x.call.Table).Ops-api.DefaultTxnOps)
}

func (x *exchange) decode(m proto.Message) error {
	var text json.RawMessage
	err := x.requests.Decode(&text)
	if errors.Is(err, io.EOF) {
		return io.EOF
	}
	if err == nil && !x.streams && x.requests.More() {
		err = errors.New("there is more after the first value")
	}
	if err == nil {
		err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, m) // Patroni sends fields of its own
	}
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "tidal: the body is not a request of this call: %.200s", err)
	}
	return nil
}

func (x *exchange) send(ctx context.Context, m proto.Message, reservation *answer.Reservation) error {
	defer reservation.Release()
	first := true
	return x.encode(ctx, m, reservation, func(part []byte, last bool) error {
		if x.chunks && first {
			size := len(part)
			if !last {
				size = x.measure(ctx, m, reservation)
			}
			part = slices.Concat(fmt.Appendf(nil, "%x\r\n", size), part)
		}
		if x.chunks && last {
			part = append(part, "\r\n"...)
		}
		first = false
		return x.write(http.StatusOK, part, last, reservation)
	})
}

// encode passes on the text of a response in parts.
func (x *exchange) encode(ctx context.Context, m proto.Message, reservation *answer.Reservation, send func(part []byte, last bool) error) error {
	out := reservation.NewWriter(ctx, send)
	if x.streams {
		out.Text(`{"result":`)
	}
	writeMessage(out, m.ProtoReflect())
	if x.streams {
		out.Text("}\n")
	}
	return out.Flush()
}

// measure returns the length of the text of a response.
func (x *exchange) measure(ctx context.Context, m proto.Message, reservation *answer.Reservation) (size int) {
	_ = x.encode(ctx, m, reservation, func(part []byte, _ bool) error { // fails only if this function does
		size += len(part)
		return nil
	})
	return size
}

// write sends a part of the response, or of one message of a stream. reservation may be nil.
func (x *exchange) write(code int, part []byte, last bool, reservation *answer.Reservation) error {
	if !x.wrote {
		if last && !x.streams {
			x.w.Header().Set("Content-Length", strconv.Itoa(len(part)))
		}
		x.wrote = true
		x.w.WriteHeader(code)
	}
	return x.sendPart(part, last, reservation)
}

func (x *exchange) fail(s *status.Status) { x.writeError(httpStatus(s.Code()), s) }

// writeError sends an error with the fields of etcd 3.6 and those of earlier releases, which older clients read.
func (x *exchange) writeError(code int, s *status.Status) {
	message, _ := json.Marshal(s.Message()) //nolint:errchkjson // a string never fails
	text := fmt.Appendf(nil, `{"error":%s,"code":%d,"message":%[1]s}`, message, s.Code())
	if x.streams {
		text = fmt.Appendf(nil, `{"error":{"code":%d,"grpc_code":%[1]d,"http_code":%d,"http_status":%q,"message":%s}}`+"\n",
			s.Code(), code, http.StatusText(code), message)
	}
	if x.chunks {
		text = fmt.Appendf(nil, "%x\r\n%s\r\n", len(text), text)
	}
	_ = x.write(code, text, true, nil) // the client may have left
}

// httpStatus returns the status that gRPC's gateway has for a code.
func httpStatus(code codes.Code) int {
	switch code {
	case codes.InvalidArgument, codes.FailedPrecondition, codes.OutOfRange:
		return http.StatusBadRequest
	case codes.Unauthenticated:
		return http.StatusUnauthorized
	case codes.PermissionDenied:
		return http.StatusForbidden
	case codes.NotFound:
		return http.StatusNotFound
	case codes.ResourceExhausted:
		return http.StatusTooManyRequests
	case codes.Canceled:
		return statusClientLeft
	case codes.Unimplemented:
		return http.StatusNotImplemented
	case codes.Unavailable:
		return http.StatusServiceUnavailable
	case codes.DeadlineExceeded:
		return http.StatusGatewayTimeout
	default:
		return http.StatusInternalServerError
	}
}
