package poll

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/fault"
)

// A poll just before the deadline has no time to reach a node, so the
// previous error is reported.
func TestWaitReportsLastRealErrorAtDeadline(t *testing.T) {
	nobody, behind := errors.New("no answer within 1ms"), errors.New("node a is behind")
	for _, tt := range []struct {
		timeout time.Duration
		silent  time.Duration // from when on nobody answers
		want    error
	}{
		{300 * time.Millisecond, 200 * time.Millisecond, behind},
		{time.Minute, time.Minute - 500*time.Millisecond, behind},
		{time.Minute, 30 * time.Second, nobody},
		{300 * time.Millisecond, 0, nobody},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := Until(t.Context(), tt.timeout, 100*time.Millisecond, func(context.Context) error {
				if time.Since(began) < tt.silent {
					return behind
				}
				return nobody
			})
			if !errors.Is(err, tt.want) || fault.CodeOf(err) != fault.NotReady {
				t.Errorf("silent from %s of %s on: %v, want %v", tt.silent, tt.timeout, err, tt.want)
			}
		})
	}
}

func TestWaitReportsTheLastCauseAndNotItsOwnDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slowCheck := func(ctx context.Context) error {
			select {
			case <-time.After(3 * time.Second):
				return errors.New("node b is behind")
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		err := Until(t.Context(), 5*time.Second, time.Second, slowCheck)
		if err == nil || err.Error() != "not within 5s: node b is behind" {
			t.Errorf("the wait ended with %v", err)
		}
	})
}
