//go:build unix

package proxy

import (
	"log/slog"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/progress"
)

func TestAnswerIsReadOnlyWithMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		port := inmemory.StartNode(t)
		c, err := client.New(client.Options{Endpoints: []string{port.URL()}, Dial: port.Dial})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, _, err = c.PutTable(t.Context(), "t", api.TableSettings{NoHistory: true}); err != nil {
			t.Fatal(err)
		}
		if _, err = c.Put(t.Context(), "t", "k", make([]byte, size), client.WriteOptions{}); err != nil {
			t.Fatal(err)
		}
		r := newRouter(newCluster(slog.New(slog.DiscardHandler)))
		r.cluster.c = c
		budget := answer.New(answer.Options{})
		var last *answer.Reservation
		for hog := budget.Reserve(quota.Holder{}); hog.Try(2 * size); hog = budget.Reserve(quota.Holder{}) {
			last = hog
		}
		reservation := budget.Reserve(quota.Holder{})
		ctx := answer.With(t.Context(), reservation)

		if _, err = r.Do(ctx, &api.Request{Op: api.OpGet, Table: "t", Key: "k"}); api.CodeOf(err) != api.CodeTooMany {
			t.Errorf("without memory: %v", err)
		}
		time.AfterFunc(time.Millisecond, func() {
			if len(r.requests) > 0 || budget.Usage().Waiting != 1 {
				t.Errorf("%d requests hold the semaphore, and %d wait for memory", len(r.requests), budget.Usage().Waiting)
			}
			last.Release()
		})
		if _, err = r.Do(ctx, &api.Request{Op: api.OpGet, Table: "t", Key: "k"}); err != nil || reservation.Bytes() < size {
			t.Errorf("with memory: %v, and %d bytes are reserved", err, reservation.Bytes())
		}
	})
}

func TestAppliedWriteIsNotRefusedForLackOfMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget := answer.New(answer.Options{})
		budget.Reserve(quota.Holder{}).Try(256 << 20)
		ctx := withAnswerReserver(answer.With(t.Context(), budget.Reserve(quota.Holder{})), api.OpTxn, new(int))
		reserve, _ := ctx.Value(wire.ReserverKey{}).(wire.Reserver)
		if err := reserve(ctx, 256<<20); api.CodeOf(err) != api.CodeOutcomeUnknown {
			t.Error(err)
		}
	})
}

// The limit is that of the whole process, so the test is not parallel.
func TestBudgetsFollowTheMemoryLimit(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	budgetsUnder := func(limit int64) (bodies, answers int64) {
		defer debug.SetMemoryLimit(debug.SetMemoryLimit(limit))
		rows := newRows(newCluster(log), log)
		for rows.Answers().Reserve(quota.Holder{}).Try(4 << 20) {
			answers += 4 << 20
		}
		return rows.Bodies().Limit, answers
	}
	fewBodies, fewAnswers := budgetsUnder(1 << 30)
	bodies, answers := budgetsUnder(4 << 30)
	if bodies < 3*fewBodies || answers < 3*fewAnswers {
		t.Errorf("with four times the memory, bodies get %d bytes instead of %d, and answers %d instead of %d", bodies, fewBodies, answers, fewAnswers)
	}
}

func TestAnswerAboveTheMemoryLimitIsRefusedWithoutAWait(t *testing.T) {
	for _, op := range []api.Op{api.OpQuery, api.OpTxn} {
		budget := answer.New(answer.Options{Memory: 256 << 20})
		var missingBytes int
		ctx := withAnswerReserver(answer.With(t.Context(), budget.Reserve(quota.Holder{})), op, &missingBytes)
		reserve, _ := ctx.Value(wire.ReserverKey{}).(wire.Reserver)
		err := reserve(ctx, budget.Largest()+1)
		if api.CodeOf(err) != api.CodeTooLarge || missingBytes != 0 || strings.Contains(err.Error(), "was applied") != op.Writes() {
			t.Errorf("%v: %v, and it waits for %d bytes", op, err, missingBytes)
		}
	}
}

func TestWaitBehindSilentRequestsEndsOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		semaphore := make(chan struct{}, 1)
		semaphore <- struct{}{}
		release := time.AfterFunc(api.Patience+time.Second, func() { <-semaphore })
		defer release.Stop()
		ctx, cancel := progress.WithTimeout(t.Context(), api.Patience)
		defer cancel()
		if newRouter(nil).acquire(ctx, semaphore) {
			t.Error("the request has outlasted its limit, although no transfer advanced")
		}
	})
}
