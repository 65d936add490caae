package console

import (
	"errors"
	"log/slog"
	"math"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestHeapLimitLeavesRoomInTheCgroup(t *testing.T) {
	const mib = 1 << 20
	for _, test := range []struct {
		cgroup, offHeap uint64
		want            int64
	}{
		{1000 * mib, 0, 900 * mib},
		{1000 * mib, cgoStorageBytes, 724 * mib},
		{128 * mib, 0, 96 * mib},
		{128 * mib, cgoStorageBytes, 64 * mib},
		{16 * mib, 0, 8 * mib},
		{math.MaxUint64, 0, math.MaxInt64 - math.MaxInt64/10},
	} {
		if got := heapLimit(test.cgroup, test.offHeap); got != test.want {
			t.Errorf("%+v: %d", test, got)
		}
	}
}

func TestHeapLimitFollowsTheCgroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type reading struct {
			limit uint64
			err   error
		}
		next := make(chan reading, 1)
		next <- reading{limit: 4 << 30}
		provider := func() (uint64, error) { r := <-next; return r.limit, r.err }
		defer limitHeap(t.Context(), func(string) (string, bool) { return "", false }, provider, slog.New(slog.DiscardHandler))()
		if got := debug.SetMemoryLimit(-1); got != heapLimit(4<<30, offHeapBytes()) {
			t.Errorf("at the start, the limit is %d", got)
		}
		for _, step := range []struct {
			reading
			want int64
		}{
			{reading{limit: 2 << 30}, heapLimit(2<<30, offHeapBytes())},
			{reading{err: errors.New("too many open files")}, heapLimit(2<<30, offHeapBytes())},
			{reading{err: memlimit.ErrNoLimit}, math.MaxInt64},
		} {
			next <- step.reading
			<-time.After(memoryLimitInterval)
			synctest.Wait()
			if got := debug.SetMemoryLimit(-1); got != step.want {
				t.Errorf("after %+v the limit is %d", step, got)
			}
		}
	})
}

func TestGOMEMLIMITOverridesTheCgroup(t *testing.T) {
	before := debug.SetMemoryLimit(-1)
	env := func(name string) (string, bool) { return "off", name == "GOMEMLIMIT" }
	defer limitHeap(t.Context(), env, memlimit.Limit(1<<30), slog.New(slog.DiscardHandler))()
	if got := debug.SetMemoryLimit(-1); got != before {
		t.Errorf("the limit changed from %d to %d", before, got)
	}
}
