package client

import (
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
)

func TestSilentRequestStaysOnASlowNetworkOrWithoutABudget(t *testing.T) {
	for name, c := range map[string]struct {
		roundTrip     time.Duration
		spent, leaves bool
	}{
		"a fast network": {leaves: true},
		"a slow network": {roundTrip: time.Second},
		"no budget":      {spent: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			const address = "http://a:1"
			cl, err := New(Options{Endpoints: []string{address}})
			if err != nil {
				t.Fatal(err)
			}
			cl.Close() // so that it starts no probes
			g := guard{c: cl, address: address, lastHeard: time.Now(), interval: time.Second / 2, grace: time.Second}
			<-time.After(2 * time.Second)
			p := &chooser.Probe{Address: address, Began: time.Now(), Status: api.LocalStatus{ClusterID: api.ClusterID{1}, Ready: true}}
			p.Took = c.roundTrip
			cl.nodes.Record(p)
			for left := c.spent; left; {
				left = cl.retries.take()
			}
			if leaves := g.mustLeave(2 * time.Second); leaves != c.leaves {
				t.Errorf("%s: leaves is %v", name, leaves)
			}
		})
	}
}
