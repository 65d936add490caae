package owner

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/internal/sys/quota"
)

func TestReplicationLimiterDelaysOrRefusesLargeWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newReplicationLimiter(nil)
		var stuck, other atomic.Int32
		var some, needed atomic.Bool
		behind := func() (bool, bool) { return some.Load(), needed.Load() }
		expect := func(what string, table *atomic.Int32, bytes int, want bool, after time.Duration) func() {
			t.Helper()
			begun := time.Now()
			done, ok := w.admit(t.Context(), table, bytes, behind)
			if ok != want || time.Since(begun) != after {
				t.Fatalf("%s: admitted %t after %v, want %t after %v", what, ok, time.Since(begun), want, after)
			}
			return done
		}
		some.Store(true)
		expect("with a slow minority", &other, quota.LargeWrite, true, minorityWait)()
		needed.Store(true)
		expect("with a slow quorum", &other, quota.LargeWrite, false, writeWait)
		time.AfterFunc(busyPoll/2, func() { some.Store(false); needed.Store(false) })
		expect("after the backlog", &other, quota.LargeWrite, true, busyPoll)()
		time.AfterFunc(time.Second, expect("larger than the limiter", &other, 2*replicationBytes, true, 0))
		expect("a small write", &other, quota.LargeWrite-1, true, 0)()
		unstick := expect("behind a full window", &stuck, replicationBytes, true, time.Second)
		<-time.After(time.Second)
		expect("behind another table's overdue write", &other, quota.LargeWrite, true, time.Second)()
		expect("behind its own table's", &stuck, quota.LargeWrite, false, 0)
		unstick()
		time.AfterFunc(time.Second, expect("after that one's end", &stuck, replicationBytes, true, 0))
		go w.admit(t.Context(), &other, replicationBytes, behind)
		synctest.Wait()
		expect("behind a long queue", &stuck, quota.LargeWrite, false, writeWait)
	})
}
