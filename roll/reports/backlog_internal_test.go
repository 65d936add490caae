package reports

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
)

// A node gets 100 requests a second, and answers each within 1 ms once it has accepted it.
func TestP99CountsTheBacklogForTheRequestsThatMetIt(t *testing.T) {
	for _, tc := range []struct {
		what                string
		idle, busy, shutFor int // seconds without requests, with requests on each side of the restart, and of the restart
		want                float64
	}{
		{"300 of 2,300 requests wait", 0, 10, 3, 2770},
		{"the load begins late", 100, 10, 3, 2770},
		{"100 of 20,100 requests wait", 0, 100, 1, 1},
		{"no request waits", 10, 0, 3, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			x := &readings{}
			now := api.RequestReport{Incarnation: api.Incarnation{Node: "a", Start: 1}}
			pass := func(seconds int, rate uint64) {
				<-time.After(time.Duration(seconds) * time.Second)
				n := rate * uint64(seconds)
				now.Total.Add(&api.RequestCounts{Answered: n, LongestMicros: 1000, Buckets: []api.RequestBucket{{Bucket: api.BucketOf(1000), Count: n}}})
				x.read(time.Now(), &now)
			}
			pass(0, 0)
			for range tc.idle {
				pass(1, 0)
			}
			for range tc.busy {
				pass(1, 100)
			}
			before := &api.RequestsBefore{Incarnation: now.Incarnation, Total: now.Total, ShutMillis: int64(tc.shutFor) * 1000}
			now = api.RequestReport{Incarnation: api.Incarnation{Node: "a", Start: 2}, Before: before}
			pass(tc.shutFor, uint64(min(tc.busy, 1))*100)
			for range tc.busy {
				pass(1, 100)
			}
			c := Counter{nodes: []string{"a"}}
			c.mu.byNode = map[string]*readings{"a": x}
			r := c.Report(1)
			if math.Abs(r.P99During-tc.want) > tc.want/20 || r.Nodes[0].P99During != r.P99During || r.Requests != x.during.Answered {
				t.Errorf("%s: the report is %+v, want a p99 of %v ms", tc.what, r, tc.want)
			}
		})
	}
}
