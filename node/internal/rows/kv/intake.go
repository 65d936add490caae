package kv

import (
	"context"
	"io"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

const (
	// LargeBody is the size from which a request may be refused before it is read, and is decoded in its table's turn.
	LargeBody = 64 << 10
	// pacedBytes is the amount of a client's input that is read between two waits for the processors.
	pacedBytes = 256 << 10
)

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

// AdmitLarge refuses a large request while its table has too many large writes in progress.
func (s *Service) AdmitLarge(table string, bytes int) error {
	if bytes < LargeBody {
		return nil
	}
	return s.o.Router.Admit(api.OpBatch, table, bytes)
}

// Decode calls decode for a request of a size. A large one waits for its table's turn, and may be refused then, so that
// little is decoded in vain.
func (s *Service) Decode(ctx context.Context, table string, bytes int, decode func() error) error {
	if bytes < LargeBody {
		return decode()
	}
	reservation := s.o.Answers.Reserve(quota.Holder{Table: table})
	defer reservation.Release()
	if err := reservation.AwaitTurn(ctx); err != nil {
		return err
	}
	if err := s.AdmitLarge(table, bytes); err != nil {
		return err
	}
	return decode()
}
