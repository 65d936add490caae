package readahead

import "io"

// A Reader holds at most chunksAhead chunks of chunkBytes.
const (
	chunksAhead = 8
	chunkBytes  = 64 << 10
)

// Reader returns the bytes and the error of its source. It is used by one goroutine.
type Reader struct {
	filled  chan []byte // It is closed when the goroutine ends.
	emptied chan []byte
	err     error // It has ended the source, and is valid once filled is closed.

	chunk  []byte // It is being consumed.
	unread []byte // This is the rest of chunk.
}

// Start returns a reader that must be stopped. The source belongs to it until then, or until Read has failed.
func Start(source io.Reader) *Reader {
	r := &Reader{filled: make(chan []byte, chunksAhead), emptied: make(chan []byte, chunksAhead)}
	for range chunksAhead {
		r.emptied <- nil // A short source needs only some of the chunks, so fill allocates them.
	}

	go r.fill(source)
	return r
}

func (r *Reader) fill(source io.Reader) {
	defer close(r.filled)

	for chunk := range r.emptied {
		if chunk == nil {
			chunk = make([]byte, chunkBytes)
		}

		n, err := source.Read(chunk[:chunkBytes])
		r.filled <- chunk[:n]
		if err != nil {
			r.err = err
			return
		}
	}
}

func (r *Reader) Read(p []byte) (int, error) {
	for len(r.unread) == 0 {
		if r.chunk != nil {
			r.emptied <- r.chunk
		}

		chunk, isOpen := <-r.filled
		r.chunk = chunk
		r.unread = chunk
		if !isOpen {
			return 0, r.err
		}
	}

	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// Stop waits for the goroutine, which may fill its remaining chunks first.
func (r *Reader) Stop() {
	close(r.emptied)
	for isOpen := true; isOpen; {
		_, isOpen = <-r.filled
	}
}
