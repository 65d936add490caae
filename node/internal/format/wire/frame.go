package wire

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"tidal/node/api"
)

// FrameKind is the type of a frame, between nodes or on a client's stream. Numbers are on the
// wire: append only.
type FrameKind byte

// The kinds.
const (
	FrameHello     FrameKind = iota + 1 // Hello: first in each direction
	FrameVerdict                        // follows the hellos in each direction: empty to accept, or an Error to refuse
	FramePing                           // empty; asks for a pong
	FramePong                           // empty
	FrameRaft                           // raft messages
	FrameHeartbeat                      // Heartbeat
	FrameCall                           // Call
	FrameReply                          // Reply
	FrameSnapshot                       // a part of a snapshot
	FrameRenew                          // empty: reconnect, because the accepting side has a new certificate or is stopping
)

// MaxFrame is the maximum size of a frame's payload, in bytes. Releases before feature level 4 read 16 MiB, which only a
// transaction beyond the default limits exceeds.
const MaxFrame = MaxTxn + 2<<20

// MaxTxn is the maximum size of an encoded transaction, in bytes.
const MaxTxn = api.MaxRequestBytes + 2<<20

// FrameHeader is the size of a frame's header: its length, 4 bytes big-endian, and its kind.
const FrameHeader = 5

// readStep is the initial allocation for a frame's payload. It holds a full batch of raft messages, which would otherwise
// be copied into a second buffer.
const readStep = 512 << 10

// AppendFrame appends a whole frame.
func AppendFrame(dst []byte, kind FrameKind, payload []byte) []byte {
	return append(AppendFrameHeader(dst, kind, len(payload)), payload...)
}

// AppendFrameHeader appends the header of a frame whose payload has size bytes.
func AppendFrameHeader(dst []byte, kind FrameKind, size int) []byte {
	return append(binary.BigEndian.AppendUint32(dst, uint32(size)), byte(kind))
}

// FinishFrame writes the header into the first FrameHeader bytes of b. The rest of b is the payload.
func FinishFrame(b []byte, kind FrameKind) []byte {
	binary.BigEndian.PutUint32(b, uint32(len(b)-FrameHeader))
	b[FrameHeader-1] = byte(kind)
	return b
}

// ParseFrameHeader returns the kind of a frame and the size of its payload. header has FrameHeader bytes.
func ParseFrameHeader(header []byte) (kind FrameKind, size uint32) {
	return FrameKind(header[FrameHeader-1]), binary.BigEndian.Uint32(header)
}

// ReadFrame reads a whole frame whose payload has at most limit bytes. The
// payload is a buffer of its own, never reused. The error is io.EOF only if the
// stream ends before the frame begins.
func ReadFrame(r io.Reader, limit int) (FrameKind, []byte, error) {
	return ReadFrameInto(nil, r, limit)
}

// ReadFrameInto is ReadFrame with a buffer, which holds the payload if its capacity suffices.
func ReadFrameInto(buf []byte, r io.Reader, limit int) (FrameKind, []byte, error) {
	n, kind, err := readHeader(r)
	if err != nil {
		return 0, nil, err
	}
	if uint64(n) > uint64(limit) {
		return 0, nil, fmt.Errorf("%w: a frame of %d bytes, the limit is %d", ErrMalformed, n, limit)
	}
	payload, err := readPayload(buf, r, int(n))
	return kind, payload, err
}

// readHeader reads the length and the kind of a frame. It does not allocate for a bufio.Reader.
func readHeader(r io.Reader) (n uint32, kind FrameKind, err error) {
	br, buffered := r.(*bufio.Reader)
	if !buffered {
		var head [FrameHeader]byte
		_, err = io.ReadFull(r, head[:])
		kind, n = ParseFrameHeader(head[:])
		return n, kind, err
	}
	head, err := br.Peek(FrameHeader)
	if err != nil {
		if errors.Is(err, io.EOF) && len(head) > 0 {
			err = io.ErrUnexpectedEOF
		}
		return 0, 0, err
	}
	kind, n = ParseFrameHeader(head)
	_, err = br.Discard(FrameHeader)
	return n, kind, err
}

// readPayload reads n bytes. The buffer grows as data arrives, so that a length field alone cannot
// cause a large allocation.
func readPayload(buf []byte, r io.Reader, n int) ([]byte, error) {
	payload := buf[:min(n, cap(buf))]
	if buf == nil || len(payload) < n {
		payload = make([]byte, min(n, readStep))
	}
	for have := 0; ; {
		k, err := io.ReadFull(r, payload[have:])
		have += k
		if err != nil {
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			return nil, fmt.Errorf("frame of %d bytes: %w", n, err)
		}
		if have == n {
			return payload, nil
		}
		longer := make([]byte, min(n, 64*have))
		copy(longer, payload)
		payload = longer
	}
}
