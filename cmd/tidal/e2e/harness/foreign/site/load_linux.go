package site

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// ClientCost holds the failures and pauses that clients saw during a procedure.
type ClientCost struct {
	sent, Failed int
	pause        time.Duration // the longest between two successes of one client
	causes       map[string]int
}

func (c ClientCost) String() string {
	return fmt.Sprintf("%d of %d failed, longest pause %s; %v", c.Failed, c.sent, c.pause, c.causes)
}

func totalCost(all []ClientCost) ClientCost {
	sum := ClientCost{causes: map[string]int{}}
	for _, c := range all {
		sum.sent, sum.Failed, sum.pause = sum.sent+c.sent, sum.Failed+c.Failed, max(sum.pause, c.pause)
		for cause, n := range c.causes {
			sum.causes[cause] += n
		}
	}
	return sum
}

// UnderLoad runs a procedure while the clients write. It ends once each has
// succeeded afterwards, so that an outage at the end counts in full.
func (c *Cluster) UnderLoad(t *testing.T, procedure func()) ClientCost {
	t.Helper()
	costs, done := make([]ClientCost, cmp.Or(c.clients, 3)), make(chan struct{})
	var clients sync.WaitGroup
	func() {
		defer clients.Wait()
		defer close(done)
		for n := range costs {
			client := c.Client(n)
			rig.Eventually(t, time.Minute, client.Write)
			clients.Go(func() {
				<-time.After(time.Duration(n) * clientInterval / time.Duration(len(costs)))
				costs[n] = writeUntil(client, done)
			})
		}
		procedure()
	}()
	return totalCost(costs)
}

func writeUntil(client Client, done <-chan struct{}) ClientCost {
	defer client.Close()
	cost, last := ClientCost{causes: map[string]int{}}, time.Now()
	tick := time.NewTicker(clientInterval)
	defer tick.Stop()
	for range tick.C {
		cost.sent++
		err := client.Write()
		if err == nil {
			cost.pause, last = max(cost.pause, time.Since(last).Round(time.Millisecond)), time.Now()
		} else {
			for errors.Unwrap(err) != nil { // without the addresses
				err = errors.Unwrap(err)
			}
			cost.Failed++
			cost.causes[fmt.Sprintf("%.80v", err)]++
		}
		select {
		case <-done:
			if err == nil || time.Since(last) > time.Minute {
				return cost
			}
		default:
		}
	}
	return cost
}

// FailuresInRollOf returns the number of requests that fail while a binary rolls the cluster with its own recipe.
func (c *Cluster) FailuresInRollOf(t *testing.T, binary, profile string) int {
	t.Helper()
	c.PrintFile(t, binary, profile)
	c.AwaitPlan(t)

	return c.UnderLoad(t, func() { c.rollWith(t, binary, "--settle", "2s") }).Failed
}
