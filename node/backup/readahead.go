package backup

import "io"

// chunksAhead is the number of chunks of bufferSize bytes that a readAhead holds.
const chunksAhead = 8

// readAhead reads a source in a goroutine of its own. So one processor can decompress a backup while another checks it.
type readAhead struct {
	filled  chan []byte // It is closed when the goroutine ends.
	emptied chan []byte
	err     error // It has ended the source, and is valid once filled is closed.

	chunk  []byte // It is being consumed.
	unread []byte // This is the rest of chunk.
}

// startReadAhead returns a reader that must be stopped. The source belongs to it until then, or until Read has failed.
func startReadAhead(source io.Reader) *readAhead {
	r := &readAhead{filled: make(chan []byte, chunksAhead), emptied: make(chan []byte, chunksAhead)}
	for range chunksAhead {
		r.emptied <- make([]byte, bufferSize)
	}

	go r.fill(source)
	return r
}

func (r *readAhead) fill(source io.Reader) {
	defer close(r.filled)

	for chunk := range r.emptied {
		n, err := source.Read(chunk[:bufferSize])
		r.filled <- chunk[:n]
		if err != nil {
			r.err = err
			return
		}
	}
}

func (r *readAhead) Read(p []byte) (int, error) {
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

// stop waits for the goroutine, which may fill its remaining chunks first.
func (r *readAhead) stop() {
	close(r.emptied)
	for isOpen := true; isOpen; {
		_, isOpen = <-r.filled
	}
}
