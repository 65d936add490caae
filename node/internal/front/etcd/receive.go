package etcd

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"iter"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
)

const (
	messageHeader = 5 // bytes: a flag for compression, and the length
	// maxArriving is the number of a connection's large messages that hold memory while they arrive. A slow connection
	// thus holds little of its client's share.
	maxArriving = 16
)

// messageReader is the part of grpc-go's stream on which RecvMsg is built. RecvMsg itself lets a client send the whole
// message at once. The calls of one connection take turns, so 4,096 of them would buffer 8 GiB before the first returns.
type messageReader interface {
	// RecvCompress returns the name of the call's compression.
	RecvCompress() string
	ReadMessageHeader(header []byte) error
	// Read widens the call's window to n bytes.
	Read(n int) (mem.BufferSlice, error)
}

// messages reads the requests of a gRPC call.
type messages struct {
	in       messageReader
	call     *call
	arriving chan struct{} // a semaphore of maxArriving
	waiters  kv.Waiters
	input    io.Closer // closing it ends a Read
	codec    codec
	header   [messageHeader]byte
}

func (g *messages) receive(ctx context.Context, m proto.Message, body *kv.Body) error {
	size, err := g.nextSize(g.call.maxBytes(m))
	if err != nil {
		return err
	}
	if *body, err = g.call.s.o.Rows.Receive(kv.Arrival{Holder: g.call.Holder(), Size: size, Waiters: g.waiters}); err != nil {
		return err
	}
	data, err := g.readMessage(ctx, size, body)
	defer data.Free()
	if err != nil {
		return err
	}
	g.call.record.Received(size)
	plain := data
	if g.compressed() {
		if plain, err = decompress(ctx, data.Materialize(), g.call.maxBytes(m), body); err != nil {
			return err
		}
	}
	body.Arrived(ctx, plain.Len())
	return body.Decode(ctx, func() error { return g.decode(plain, m) })
}

// readMessage leaves a message in the client, except for one window, until it has its memory. A large message asks for the
// memory only after its first part has come. The caller frees the result, also after an error.
func (g *messages) readMessage(ctx context.Context, size int, body *kv.Body) (head mem.BufferSlice, err error) {
	if size > kv.SmallBody {
		window := g.call.s.calls.For(g.call.Holder())
		if !window.Try(min(size, callWindow)) {
			return nil, g.call.tooManyCalls()
		}
		defer window.Release()
		upload := g.call.client.BeginTransfer(server.Upload)
		defer upload.End()
	}
	if size > kv.LargeBody {
		select {
		case g.arriving <- struct{}{}:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		defer func() { <-g.arriving }()
		if head, err = g.read(callWindow / 2); err != nil {
			return nil, err
		}
	}
	if err = body.Grow(ctx, size); err != nil {
		return head, err
	}
	rest, err := g.read(size - head.Len())
	if head == nil {
		return rest, err
	}
	return append(head, rest...), err
}

// nextSize reads the header of the next message. Its errors have the codes and texts of RecvMsg.
func (g *messages) nextSize(limit int) (int, error) {
	err := g.in.ReadMessageHeader(g.header[:])
	if errors.Is(err, io.EOF) {
		return 0, io.EOF
	} else if err != nil {
		return 0, readError(err)
	}
	size := binary.BigEndian.Uint32(g.header[1:])
	if int64(size) > int64(limit) {
		return 0, status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", size, limit)
	}
	if g.compressed() && g.in.RecvCompress() != gzip.Name { // gRPC has refused other compressions
		return 0, status.Error(codes.Internal, "grpc: compressed flag set with identity or empty encoding")
	}
	return int(size), nil
}

func (g *messages) compressed() bool { return g.header[0] != 0 }

// read returns the next bytes of a message. Many messages can share a slow connection, so each has the time that HTTP
// would give to the largest: 16 minutes.
func (g *messages) read(size int) (mem.BufferSlice, error) {
	if size > kv.SmallBody {
		chunks := max(size, maxMessage) / kv.LargeBody
		input := g.input
		late := time.AfterFunc(time.Duration(chunks)*kv.ChunkTimeout, func() { _ = input.Close() }) // it may be closed already
		defer late.Stop()
	}
	data, err := g.in.Read(size)
	if errors.Is(err, io.EOF) {
		return nil, readError(io.ErrUnexpectedEOF)
	} else if err != nil {
		return nil, readError(err)
	}
	return data, nil
}

func (g *messages) decode(plain mem.BufferSlice, m proto.Message) error {
	if len(plain) > 1 { // The codec would join the parts in a buffer of its pool, and first clear up to 1 MiB of that.
		plain = mem.BufferSlice{mem.SliceBuffer(plain.Materialize())}
	}
	if plain.Len() > maxMessage {
		if left := history.MaxParts; !takeParts(plain[0].ReadOnlyData(), &left, 0) {
			return rpctypes.ErrGRPCTooManyOps
		}
	}
	if err := g.codec.Unmarshal(plain, m); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

// takeParts takes the compares and operations of an encoded transaction from those that are left, and reports whether
// there were enough. A large message of empty ones would take fifty times its size to decode.
func takeParts(txn []byte, left *int, depth int) bool {
	const compares, nestedTxn = 1, 4 // the numbers of fields, in a transaction and in an operation
	for number, part := range fields(txn) {
		*left--
		if *left < 0 || depth > api.DefaultTxnOps {
			return false
		}
		for kind, nested := range fields(part) {
			if number != compares && kind == nestedTxn && !takeParts(nested, left, depth+1) {
				return false
			}
		}
	}
	return true
}

// fields iterates over the fields of a message that have a length, up to the first fault.
func fields(message []byte) iter.Seq2[protowire.Number, []byte] {
	return func(yield func(protowire.Number, []byte) bool) {
		for len(message) > 0 {
			number, kind, size := protowire.ConsumeField(message)
			if size < 0 {
				return
			}
			if kind == protowire.BytesType {
				_, _, tag := protowire.ConsumeTag(message)
				if value, _ := protowire.ConsumeBytes(message[tag:]); !yield(number, value) {
					return
				}
			}
			message = message[size:]
		}
	}
}

// decompress charges the size that the end of a gzip message states, and takes no other size.
func decompress(ctx context.Context, message []byte, limit int, body *kv.Body) (mem.BufferSlice, error) {
	const sizeField = 4
	broken := func(cause error) error {
		return status.Errorf(codes.Internal, "grpc: failed to decompress the received message: %v", cause)
	}
	if len(message) < sizeField {
		return nil, broken(io.ErrUnexpectedEOF)
	}
	size := binary.LittleEndian.Uint32(message[len(message)-sizeField:])
	if int64(size) > int64(limit) {
		return nil, status.Errorf(codes.ResourceExhausted, "grpc: received message after decompression larger than max %d", limit)
	}
	if err := body.Grow(ctx, int(size)); err != nil {
		return nil, err
	}
	r, err := encoding.GetCompressor(gzip.Name).Decompress(bytes.NewReader(message))
	if err != nil {
		return nil, broken(err)
	}
	plain := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	if _, err = plain.ReadFrom(io.LimitReader(r, int64(size)+1)); err != nil {
		return nil, broken(err)
	}
	if plain.Len() != int(size) {
		return nil, broken(errors.New("it is longer than its end states"))
	}
	return mem.BufferSlice{mem.SliceBuffer(plain.Bytes())}, nil
}

// readError returns an error of the transport as a status.
func readError(err error) error {
	if _, known := status.FromError(err); known {
		return err
	}
	return status.Error(codes.Internal, err.Error())
}
