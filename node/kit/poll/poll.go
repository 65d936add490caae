package poll

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/kit/fault"
)

// AnswerTime is the time within which a healthy node answers.
const AnswerTime = time.Second

// FinalError wraps an error that ends WaitFor at once.
type FinalError struct{ Err error }

func (e *FinalError) Error() string { return e.Err.Error() }

func (e *FinalError) Unwrap() error { return e.Err }

// Until polls f until it succeeds. After the timeout it returns fault.NotReady with the error
// of the last call that had enough time to reach the nodes.
func Until(ctx context.Context, timeout, every time.Duration, f func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tick := time.NewTicker(every)
	defer tick.Stop()
	var last error
	end := time.Now().Add(timeout)
	for {
		short := time.Until(end) < AnswerTime
		err := f(limited)
		if err == nil {
			return nil
		}
		if final, ok := errors.AsType[*FinalError](err); ok {
			return final.Err
		}
		cutOffByTimeout := limited.Err() != nil && errors.Is(err, context.DeadlineExceeded)
		namesCause := !short && !cutOffByTimeout
		if namesCause || last == nil {
			last = err
		}
		select {
		case <-tick.C:
		case <-limited.Done():
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return fault.WithCode(fault.NotReady, fmt.Errorf("not within %s: %w", timeout, last))
		}
	}
}
