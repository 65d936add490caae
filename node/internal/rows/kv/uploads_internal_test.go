package kv

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

// intake is a service that receives bodies in virtual time.
type intake struct {
	*testing.T

	s *Service
}

// withIntake runs a test, which must release its bodies.
func withIntake(t *testing.T, test func(intake)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := New(Options{Router: refuser{}, Meter: &quota.Meter{}})
		t.Cleanup(func() {
			if len(s.uploads.queues) > 0 || s.bodies.Held() != 0 {
				t.Errorf("%d queues and %d bytes are left", len(s.uploads.queues), s.bodies.Held())
			}
		})
		test(intake{t, s})
	})
}

func (in intake) try(ctx context.Context, a Arrival) (*Body, error) {
	body, err := in.s.Receive(a)
	in.Cleanup(body.Release)
	if err == nil {
		err = body.Grow(ctx, a.Size)
	}
	return &body, err
}

// begin returns a body that may be read, and how long it has waited.
func (in intake) begin(a Arrival) (*Body, time.Duration) {
	in.Helper()
	begun := time.Now()
	body, err := in.try(in.Context(), a)
	if err != nil {
		in.Error(err)
	}
	return body, time.Since(begun)
}

// work returns a body that has arrived.
func (in intake) work(size int) *Body {
	body, _ := in.begin(Arrival{Size: size})
	body.Arrived(in.Context(), size)
	return body
}

func TestLargeRequestsOfAHolderGoInOrderAndSpareOtherHolders(t *testing.T) {
	withIntake(t, func(in intake) {
		first := in.work(2 * uploadBytes)
		var order []int
		var waiting sync.WaitGroup
		for i, size := range []int{uploadBytes, LargeBody + 1, uploadBytes} {
			waiting.Go(func() {
				body := in.work(size)
				order = append(order, i)
				body.Release()
			})
			synctest.Wait()
		}
		for _, other := range []quota.Holder{{Table: "other"}, {Client: api.Principal{Name: "other"}}} {
			if _, waited := in.begin(Arrival{Holder: other, Size: uploadBytes}); waited > 0 || len(order) > 0 {
				in.Errorf("%v has waited %v, and %v have passed the first request", other, waited, order)
			}
		}
		first.Release()
		waiting.Wait()
		if !slices.Equal(order, []int{0, 1, 2}) {
			in.Errorf("the order is %v", order)
		}
	})
}

func TestAnyNumberOfSlowSendersHoldUpARequestOnlyOnce(t *testing.T) {
	withIntake(t, func(in intake) {
		for range 100 {
			go in.begin(Arrival{Size: 1 << 20, MaxWait: time.Second})
		}
		synctest.Wait()
		if _, waited := in.begin(Arrival{Size: 1 << 20}); waited != 375*time.Millisecond {
			in.Errorf("the wait is %v", waited)
		}
		synctest.Wait()
	})
}

func TestSlowSenderDoesNotOpenTheQueueOfABusyHolder(t *testing.T) {
	withIntake(t, func(in intake) {
		in.work(2 << 20)
		in.begin(Arrival{Size: 1 << 20})
		if _, waited := in.begin(Arrival{Size: uploadBytes}); waited != 3*time.Second {
			in.Errorf("the wait behind a request that does not end is %v", waited)
		}
	})
}

func TestSlowUploadsThatEndTogetherAreWorkedOnInTurn(t *testing.T) {
	withIntake(t, func(in intake) {
		first, _ := in.begin(Arrival{Size: uploadBytes})
		second, _ := in.begin(Arrival{Size: uploadBytes})
		<-time.After(time.Minute)
		first.Arrived(in.Context(), uploadBytes)
		time.AfterFunc(time.Second, first.Release)
		begun := time.Now()
		second.Arrived(in.Context(), uploadBytes)
		if waited := time.Since(begun); waited != time.Second {
			in.Errorf("the second has waited %v", waited)
		}
	})
}

func TestWaitForAPermitEndsWithACountedRefusalOrWithItsClient(t *testing.T) {
	withIntake(t, func(in intake) {
		in.work(uploadBytes)
		if _, err := in.try(in.Context(), Arrival{Size: 1 << 20, MaxWait: time.Second}); api.CodeOf(err) != api.CodeTooMany {
			in.Errorf("after the wait: %v", err)
		}
		ctx, leave := context.WithTimeout(in.Context(), time.Second)
		if _, err := in.try(ctx, Arrival{Size: 1 << 20}); api.CodeOf(err) != api.CodeTooMany {
			in.Errorf("before the deadline: %v", err)
		}
		leave()
		if _, err := in.try(ctx, Arrival{Size: 1 << 20}); !errors.Is(err, context.Canceled) {
			in.Errorf("after the client has left: %v", err)
		}
		if delayed, refused := in.s.Meter().Counts(quota.Uploads); delayed != 3 || refused != 2 {
			in.Errorf("%d delays and %d refusals are counted", delayed, refused)
		}
	})
}

func TestBodyBeyondTheWaitersOfItsConnectionIsReadAtOnce(t *testing.T) {
	withIntake(t, func(in intake) {
		a := Arrival{Size: uploadBytes, Waiters: make(Waiters, 1)}
		in.begin(a)
		var waiting sync.WaitGroup
		defer waiting.Wait()
		waiting.Go(func() { in.begin(a) })
		synctest.Wait()
		if _, waited := in.begin(a); waited > 0 || in.s.bodies.Held() != 2*uploadBytes {
			in.Errorf("after %v, %d bytes are charged", waited, in.s.bodies.Held())
		}
	})
}

func TestFullBudgetServesSmallBodiesAndBodiesAtWorkAndLetsAPatientBodyWait(t *testing.T) {
	withIntake(t, func(in intake) {
		in.s.bodies.Limit = 1 << 20
		working := in.work(1 << 20)
		if err := working.Grow(in.Context(), 1<<20); err != nil {
			in.Errorf("the memory to decode a body: %v", err)
		}
		in.begin(Arrival{Size: SmallBody, MaxWait: time.Second})
		_, err := in.try(in.Context(), Arrival{Size: SmallBody + 1, MaxWait: time.Second})
		if _, refused := in.s.Meter().Counts(quota.Bodies); api.CodeOf(err) != api.CodeTooMany || refused != 1 {
			in.Errorf("%d refusals are counted: %v", refused, err)
		}
		time.AfterFunc(time.Minute, working.Release)
		if _, waited := in.begin(Arrival{Size: 1 << 19}); waited < time.Minute {
			in.Errorf("a patient body has waited %v", waited)
		}
	})
}

func TestRequestWithoutADeadlineOutlastsOverloadButNotALimitOrAStop(t *testing.T) {
	for _, x := range []struct {
		limited, stops bool
		want           time.Duration
	}{{false, false, longestWait}, {true, false, api.Patience}, {false, true, api.Patience}, {true, true, 0}} {
		synctest.Test(t, func(t *testing.T) {
			leaving, begun := make(chan struct{}), time.Now()
			if x.stops {
				close(leaving)
			}
			err := RetryOnOverload(t.Context(), leaving, func() error {
				return &api.Error{Code: api.CodeTooMany, RetryAfter: time.Second, Limited: x.limited}
			})
			if took := time.Since(begun); err == nil || took > x.want || took < x.want-2*time.Second {
				t.Errorf("%+v: after %v: %v", x, took, err)
			}
		})
	}
}

func TestBodyThatHoldsMemoryWaitsForMoreOnlyBriefly(t *testing.T) {
	withIntake(t, func(in intake) {
		in.s.bodies.Limit = LargeBody
		body, _ := in.begin(Arrival{Size: LargeBody})
		begun := time.Now()
		if err := body.Grow(in.Context(), LargeBody); api.CodeOf(err) != api.CodeTooMany || time.Since(begun) > api.Patience {
			in.Errorf("after %v: %v", time.Since(begun), err)
		}
	})
}
