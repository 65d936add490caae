package wire

import (
	"context"
	"time"

	"tidal/node/api"
)

// ClientProtocol is the Upgrade token that turns a client's connection into a stream of frames: calls
// to the node and replies to them.
const ClientProtocol = "tidal-client/1"

// The methods of calls on a client's stream. Numbers are on the wire: append only.
const (
	ClientRow Method = iota + 1 // ClientRequest, answered with ClientResponse
)

const (
	clientRequestFormat  = 1
	clientResponseFormat = 1
)

// ClientRequest is a row request as a client sends it. The entry node adds the id, the deadline
// (from the call) and the principal (from the connection). For a batch, Value holds lines in the
// format of api.AppendChange.
type ClientRequest struct {
	api.Request

	Idem string // Idempotency-Key; "": none
}

// AppendClientRequest appends q.
func AppendClientRequest(dst []byte, q *ClientRequest) []byte {
	dst = AppendUvarint(append(dst, clientRequestFormat), flagsOf(&q.Request, q.Idem != ""))
	dst = append(dst, byte(q.Op))
	dst = AppendString(dst, q.Table)
	dst = AppendString(dst, q.Key)
	if q.Idem != "" {
		dst = AppendString(dst, q.Idem)
		dst = appendPosition(dst, q.Born)
	}
	if len(q.IfMatch) > 0 {
		dst = appendTags(dst, q.IfMatch)
	}
	return AppendBytes(dst, q.Value)
}

// DecodeClientRequest is the inverse of AppendClientRequest. The value aliases b. Names and
// conditions are not validated.
func DecodeClientRequest(b []byte) (*ClientRequest, error) {
	r := NewReader(b)
	q := r.clientRequestHead()
	limit := api.MaxValue
	if q.Op == api.OpBatch {
		limit = api.MaxBatch
	}
	q.Value = r.Bytes("value", limit)
	if err := r.Done(); err != nil {
		return nil, err
	}
	return q, nil
}

// DecodeClientRequestHead decodes all but the value from the beginning of a request.
func DecodeClientRequestHead(b []byte) (*ClientRequest, error) {
	r := NewReader(b)
	q := r.clientRequestHead()
	return q, r.Err()
}

func (r *Reader) clientRequestHead() *ClientRequest {
	r.format("request format", clientRequestFormat)
	q := &ClientRequest{}
	flags := r.requestFlags(&q.Request)
	q.Op = api.Op(r.Byte("operation"))
	q.Table = r.String("table", api.MaxTable)
	q.Key = r.String("key", api.MaxKey)
	if flags&requestKeyed != 0 {
		q.Idem = r.String("idempotency key", api.MaxIdem)
		if q.Idem == "" {
			r.Fail("idempotency key", "it is empty")
		}
		q.Born = r.position("position")
	}
	if flags&requestIfMatch != 0 {
		q.IfMatch = r.tags("if-match")
	}
	return q
}

// ClientResponse is the answer to a ClientRequest that was served.
type ClientResponse struct {
	api.Response

	// Position is a position of the table that was committed before the response; zero if unknown.
	Position api.Position
}

// AppendClientResponse appends p.
func AppendClientResponse(dst []byte, p *ClientResponse) []byte {
	return appendResponseBody(appendPosition(append(dst, clientResponseFormat), p.Position), &p.Response)
}

// DecodeClientResponse is the inverse of AppendClientResponse; the value aliases b.
func DecodeClientResponse(b []byte) (*ClientResponse, error) {
	r := NewReader(b)
	r.format("response format", clientResponseFormat)
	p := &ClientResponse{Position: r.position("position")}
	if r.Err() != nil {
		return nil, r.Err()
	}
	resp, err := DecodeResponse(r.Rest())
	if err != nil {
		return nil, err
	}
	if resp.Applied != (api.Position{}) {
		r.Fail("response format", "a client's response has only one position")
		return nil, r.Err()
	}
	p.Response = *resp
	return p, nil
}

// HeaderAnswerMemory tells a proxy the bytes that the node has reserved for an answer. Tiny rows take far more than their
// encoding.
const HeaderAnswerMemory = "Tidal-Answer-Memory"

// Reserver waits until a proxy has the memory for an answer. After an error the answer is dropped unread.
type Reserver func(ctx context.Context, bytes int) error

// ReserverKey is the context key under which a proxy passes a Reserver to the Go client.
type ReserverKey struct{}

// A client asks for signs of life with the header Keep-Alive, which holds for one connection. So a reverse proxy, which may
// take an interim response for the final one, does not pass the wish on.
const (
	HeaderKeepAlive = "Keep-Alive"
	// KeepAliveWanted is that header's value in a request, and in the responses of a node that has received it.
	KeepAliveWanted = "tidal-heartbeat"
	// KeepAliveApart is its value in an interim response of a node that is cut off from its cluster.
	KeepAliveApart = "tidal-apart"
	// KeepAliveReceived is its value in the other interim responses once the request's body has arrived.
	KeepAliveReceived = "tidal-received"

	HeartbeatEvery      = 500 * time.Millisecond // before a response
	WatchHeartbeatEvery = time.Second            // between the lines of a watch
)

// PreferMinimal is a value of the header Prefer. It reduces a node's local status to what a client needs to choose a node.
const PreferMinimal = "return=minimal"
