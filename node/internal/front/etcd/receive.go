package etcd

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"iter"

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
	"tidal/node/internal/rows/kv"
)

const (
	messageHeader = 5 // bytes: a flag for compression, and the length
	// maxArriving is the number of a connection's large messages that hold room while they arrive. A slow client thus
	// holds little of its table's room.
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
	codec    codec
	header   [messageHeader]byte
}

// receive leaves a message in the client, except for one window, until the node has room for it.
func (g *messages) receive(ctx context.Context, m proto.Message, body *kv.Body) error {
	size, err := g.nextSize(g.call.maxBytes(m))
	if err != nil {
		return err
	}
	if size <= kv.SmallBody {
		if err = body.Reserve(size); err != nil {
			return err
		}
		return g.read(ctx, m, size, body)
	}
	window := g.call.s.calls.For(g.call.Table)
	if err = window.Reserve(min(size, callWindow)); err != nil {
		return err
	}
	defer window.Release()
	select {
	case g.arriving <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-g.arriving }()
	_, err = retryOnOverload(ctx, nil, func() (struct{}, error) { return struct{}{}, body.ReserveWhole(size) })
	if err != nil {
		return err
	}
	return g.read(ctx, m, size, body)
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

func (g *messages) read(ctx context.Context, m proto.Message, size int, body *kv.Body) error {
	data, err := g.in.Read(size)
	if errors.Is(err, io.EOF) {
		return readError(io.ErrUnexpectedEOF)
	} else if err != nil {
		return readError(err)
	}
	defer data.Free()
	plain := data
	if g.compressed() {
		if plain, err = decompress(ctx, data.Materialize(), g.call.maxBytes(m), body); err != nil {
			return err
		}
	}
	if plain.Len() > maxMessage {
		plain = mem.BufferSlice{mem.SliceBuffer(plain.Materialize())}
		if left := history.MaxParts; !takeParts(plain[0].ReadOnlyData(), &left, 0) {
			return rpctypes.ErrGRPCTooManyOps
		}
	}
	if err = g.codec.Unmarshal(plain, m); err != nil {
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

// decompress waits for room for the size that the end of a gzip message states, and takes no other size.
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
	if _, err := retryOnOverload(ctx, nil, func() (struct{}, error) { return struct{}{}, body.ReserveWhole(int(size)) }); err != nil {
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
