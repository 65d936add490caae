package rows

import (
	"cmp"
	"context"
	"io"

	"tidal/node/kit/files"
)

// readerFunc is a function as an io.Reader.
type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// interruptible returns a reader whose reads end with ctx, also those of a pipe.
func interruptible(ctx context.Context, r io.Reader) io.Reader {
	own := make([]byte, loadBytes) // an abandoned read must not write into the caller's buffer
	var ended error                // a terminal reports the end of its input only once
	return readerFunc(func(p []byte) (int, error) {
		if err := cmp.Or(ctx.Err(), ended); err != nil {
			return 0, err
		}
		n, err := files.Interruptible(ctx, func() (int, error) { return r.Read(own[:min(len(p), len(own))]) })
		ended = err
		return copy(p, own[:n]), err
	})
}
