package progress_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

func TestLimitMeasuresSilence(t *testing.T) {
	for name, c := range map[string]struct {
		deadline time.Duration
		losses   int
		want     time.Duration
	}{
		"progress for 10 s":      {deadline: time.Hour, losses: 2, want: 12 * time.Second},
		"the caller's deadline":  {deadline: 5 * time.Second, want: 5 * time.Second},
		"transfers keep failing": {deadline: time.Hour, losses: 3, want: 2 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			caller, endCaller := context.WithTimeout(t.Context(), c.deadline)
			defer endCaller()
			outer, endOuter := progress.WithTimeout(caller, 2*time.Second)
			defer endOuter()
			inner, endInner := progress.WithTimeout(outer, 3*time.Second)
			defer endInner()
			ctx, cancel := context.WithCancel(inner)
			defer cancel()
			if deadline, _ := progress.Deadline(ctx); deadline.Sub(began) != 2*time.Second {
				t.Errorf("%s: the deadline is in %s", name, deadline.Sub(began))
			}
			for range c.losses {
				progress.NoteLoss(ctx)
			}
			for n := 0; n < 10 && sleep.For(ctx, time.Second); n++ {
				progress.Note(ctx)
			}
			<-ctx.Done()
			if took := time.Since(began); took != c.want || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
				t.Errorf("%s: %v after %s, want a timeout after %s", name, ctx.Err(), took, c.want)
			}
		})
	}
}

func TestCancelledLimitKeepsItsCause(t *testing.T) {
	parent, cancel := context.WithCancelCause(t.Context())
	ctx, end := progress.WithTimeout(parent, time.Hour)
	defer end()
	cancel(io.EOF)
	if !errors.Is(ctx.Err(), context.Canceled) || !errors.Is(context.Cause(ctx), io.EOF) {
		t.Errorf("%v, because of %v", ctx.Err(), context.Cause(ctx))
	}
}

func TestEveryObserverHearsOfProgress(t *testing.T) {
	calls := 0
	count := func() { calls++ }
	progress.Note(progress.Observe(progress.Observe(t.Context(), count), count))
	if calls != 2 {
		t.Errorf("%d of 2 observers were called", calls)
	}
}

func TestOutlivedLimitGivesNoDeadline(t *testing.T) {
	ctx, end := progress.WithTimeout(t.Context(), time.Hour)
	end()
	if deadline, ok := progress.Deadline(context.WithoutCancel(ctx)); ok {
		t.Errorf("the deadline is %s", deadline)
	}
}
