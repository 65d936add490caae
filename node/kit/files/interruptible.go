package files

import (
	"cmp"
	"context"
	"io"

	"tidal/node/kit/fault"
)

// Interruptible returns the result of read, or the error of ctx once that ends. A read of a pipe or a terminal cannot
// be cancelled, so it runs in a goroutine, which may last until the process exits.
func Interruptible[T any](ctx context.Context, read func() (T, error)) (T, error) {
	var got, none T
	done := make(chan error, 1)
	go func() {
		var err error
		got, err = read()
		done <- err
	}()
	select {
	case err := <-done:
		if ctx.Err() == nil { // an interrupt overrides the input
			return got, err
		}
	case <-ctx.Done():
	}
	return none, fault.WithCode(fault.Interrupted, ctx.Err())
}

// InterruptibleReader returns a reader whose reads end with ctx, also those of a pipe.
func InterruptibleReader(ctx context.Context, r io.Reader) io.Reader {
	const maxRead = 1 << 20
	own := make([]byte, maxRead) // an abandoned read must not write into the caller's buffer
	var ended error              // a terminal reports the end of its input only once
	return readerFunc(func(p []byte) (int, error) {
		if err := cmp.Or(ctx.Err(), ended); err != nil {
			return 0, err
		}
		n, err := Interruptible(ctx, func() (int, error) { return r.Read(own[:min(len(p), len(own))]) })
		ended = err
		return copy(p, own[:n]), err
	})
}

// readerFunc is a function as an io.Reader.
type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
