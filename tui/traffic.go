package tui

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

// trafficEvery is the polling interval for the traffic of clients, while the screen shows it.
const trafficEvery = time.Second

// trafficSource is a Source that also reports the traffic of clients. *client.Client is one.
type trafficSource interface {
	Traffic(ctx context.Context, endpoint string) (api.Traffic, error)
}

// traffic is the sum of the nodes' traffic.
type traffic struct {
	api.Traffic

	missing []string // nodes that have not answered
}

// pollTraffic polls the clients' traffic and stores it in the picture, until ctx ends.
func (f *feed) pollTraffic(ctx context.Context, src trafficSource) {
	for ; ctx.Err() == nil; sleep.For(ctx, max(trafficEvery, f.interval)) {
		sum, err := f.fetchTraffic(ctx, src)
		f.mu.Lock()
		if c := &f.mu.picture.content; c.focus.view == viewClients && ctx.Err() == nil {
			c.traffic = sum
			c.err = err
			c.read = true
		}
		f.mu.Unlock()
	}
}

// fetchTraffic sums up the traffic of all nodes. If some do not answer, it returns the sum of the
// others, together with one of the errors.
func (f *feed) fetchTraffic(ctx context.Context, src trafficSource) (sum traffic, failure error) {
	ctx, cancel := progress.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	f.mu.Lock()
	nodes := maps.Clone(f.mu.nodes)
	f.mu.Unlock()
	var asking sync.WaitGroup
	var mu sync.Mutex
	for id, node := range nodes {
		asking.Go(func() {
			t, err := src.Traffic(ctx, node.address)
			mu.Lock()
			defer mu.Unlock()
			sum.Add(&t)
			if err != nil {
				sum.missing = append(sum.missing, id)
				failure = err
			}
		})
	}
	asking.Wait()
	slices.Sort(sum.missing)
	return sum, failure
}
