package etcd

import "encoding/binary"

// Of HTTP/2, RFC 9113.
const (
	prefaceBytes = 24
	frameHeader  = 9 // bytes: length, type, flags, stream
	frameHeaders = 1 // the type of the frame that opens a stream
	frameGoAway  = 7
)

// frames follows the bytes from a client, to know the last stream that it has opened. gRPC validates them.
type frames struct {
	skip   int // bytes up to the next frame header
	header [frameHeader]byte
	filled int // bytes of header
	last   uint32
}

func newFrames() frames { return frames{skip: prefaceBytes} }

// scan takes the next bytes, and reports whether they open a stream.
func (f *frames) scan(p []byte) (opened bool) {
	for len(p) > 0 {
		n := min(f.skip, len(p))
		f.skip = f.skip - n
		p = p[n:]
		n = copy(f.header[f.filled:], p)
		f.filled = f.filled + n
		p = p[n:]
		if f.filled < frameHeader {
			break
		}
		f.filled = 0
		f.skip = int(binary.BigEndian.Uint32(f.header[:]) >> 8)
		if stream := binary.BigEndian.Uint32(f.header[5:]) &^ (1 << 31); f.header[3] == frameHeaders && stream > f.last {
			f.last = stream
			opened = true
		}
	}
	return opened
}

// goAway returns the frame that tells the client that no later stream was read.
func (f *frames) goAway() []byte {
	frame := []byte{0, 0, 8, frameGoAway, 0, 0, 0, 0, 0}
	return append(binary.BigEndian.AppendUint32(frame, f.last), 0, 0, 0, 0) // NO_ERROR
}
