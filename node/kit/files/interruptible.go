package files

import (
	"context"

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
