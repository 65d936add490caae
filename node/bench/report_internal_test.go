package bench

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
)

func TestHistogramGivesQuantilesToABucket(t *testing.T) {
	random := rand.New(rand.NewPCG(tier.Seed(t), 0))
	var h histogram
	var all []time.Duration
	for range 20_000 {
		d := time.Duration(random.Int64N(1 << random.IntN(45)))
		all = append(all, d)
		h.add(d)
	}
	slices.Sort(all)
	for _, q := range []float64{0.0001, .5, .9, .99, .999, 1} {
		want := all[int(q*float64(len(all))+.999999)-1]
		got := h.quantile(q)
		if got < want || float64(got) > float64(want)*1.017+1 {
			t.Errorf("%g: %s, want %s", q, got, want)
		}
	}
	for _, n := range []uint64{0, 1, 127, 128, 129, 255, 256, 1 << 40, 1<<63 - 1} {
		if b := bucketOf(n); uint64(bucketEnd(b)) < n || (b > 0 && uint64(bucketEnd(b-1)) >= n) {
			t.Errorf("%d is in bucket %d, which ends at %d", n, b, bucketEnd(b))
		}
	}
}
