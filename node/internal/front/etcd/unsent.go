package etcd

import (
	"fmt"
	"sync"

	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"tidal/node/internal/front/server"
	"tidal/node/internal/sys/answer"
)

// unsent holds the room of the large responses that gRPC has queued for a connection. gRPC tells that one has left only
// by returning its buffer to a pool.
type unsent struct {
	mu    sync.Mutex
	rooms map[*encoded]*answer.Reservation
}

// encoded is a response whose departure is watched, and the mem.BufferPool of its bytes.
type encoded struct {
	mem.NopBufferPool

	unsent *unsent
	bytes  []byte
	left   chan struct{} // closed when gRPC has written or dropped the bytes
	unary  bool          // it is the only response of its call, and has not been counted as cut

	download *server.Transfer // nil for the response of a stream
}

// encode encodes a response to a client, and takes over the room of its reservation, which may be nil.
func (u *unsent) encode(m proto.Message, unary bool, reservation *answer.Reservation, client *server.EtcdClient) (*encoded, error) {
	defer reservation.Release()
	// gRPC returns no buffer of up to 1 KiB to its pool.
	buffer := make([]byte, 0, max(proto.Size(m), 1<<10+1))
	bytes, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(buffer, m)
	if err != nil {
		return nil, fmt.Errorf("encode the response: %w", err)
	}
	reservation.Shrink(cap(bytes))
	e := &encoded{unsent: u, bytes: bytes, left: make(chan struct{}), unary: unary}
	room := reservation.Detach()
	room.SendTo(client.Receiver())
	if unary {
		e.download = client.BeginTransfer(server.Download)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.rooms == nil {
		u.rooms = map[*encoded]*answer.Reservation{}
	}
	u.rooms[e] = room
	return e, nil
}

// hasUnary reports whether the response of a unary call has not left yet.
func (u *unsent) hasUnary() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	for e := range u.rooms {
		if e.unary {
			return true
		}
	}
	return false
}

// cut returns the number of unary calls whose response has not left. It counts each call once.
func (u *unsent) cut() (calls int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for e := range u.rooms {
		if e.unary {
			e.unary = false
			calls++
		}
	}
	return calls
}

// releaseAll follows the end of the connection, at which gRPC does not return every buffer.
func (u *unsent) releaseAll() {
	u.mu.Lock()
	defer u.mu.Unlock()
	for e, room := range u.rooms {
		e.download.End()
		room.Release()
	}
	clear(u.rooms)
}

// release gives back the response's room, unless that has happened.
func (e *encoded) release() {
	u := e.unsent
	u.mu.Lock()
	defer u.mu.Unlock()
	if room, held := u.rooms[e]; held {
		room.Release()
		e.download.End()
		delete(u.rooms, e)
		close(e.left)
	}
}

// Put implements mem.BufferPool.
func (e *encoded) Put(*[]byte) { e.release() }

// codec is gRPC's codec for protobuf, which also passes on an *encoded.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{encoding.GetCodecV2(protocodec.Name)} }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if e, ok := v.(*encoded); ok {
		return mem.BufferSlice{mem.NewBuffer(&e.bytes, e)}, nil
	}
	return c.CodecV2.Marshal(v)
}
