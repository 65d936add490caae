package kv

import "io"

// pacedBytes is the amount of a client's input that is read between two waits for the processors.
const pacedBytes = 256 << 10

// pacedReader reads a client's input.
type pacedReader struct {
	in      io.Reader
	pace    func()
	unpaced int
}

// Paced returns a reader of a client's requests that gives way to the node's other work.
func (s *Service) Paced(in io.Reader) io.Reader {
	return &pacedReader{in: in, pace: s.o.PaceBody}
}

// Read implements io.Reader.
func (r *pacedReader) Read(p []byte) (int, error) {
	if r.unpaced >= pacedBytes {
		r.unpaced = 0
		r.pace()
	}
	n, err := r.in.Read(p)
	r.unpaced += n
	return n, err
}
