package nats

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/internal/system/systemtest"
)

// slowCluster returns a healthy cluster whose pages of streams take a second, and the number of those pages so far.
func slowCluster(t *testing.T) (*cluster, *atomic.Int64) {
	t.Helper()
	c := replay(systemtest.Load(t, "2.15.2/healthy")).(*cluster)
	c.gathering = timeToGatherQuestions

	var pages atomic.Int64
	recorded := c.fetch
	c.fetch = func(ctx context.Context, address string) ([]byte, error) {
		if strings.HasSuffix(address, pageOfEverything) {
			pages.Add(1)
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		return recorded(ctx, address)
	}
	return c, &pages
}

func TestOnlyQuestionsThatPrecedeALookShareIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, pages := slowCluster(t)
		var asking sync.WaitGroup
		for range 5 {
			asking.Go(func() { c.observe(t.Context()) })
		}

		<-time.After(2 * timeToGatherQuestions)
		c.observe(t.Context())
		asking.Wait()

		if want := 2 * int64(len(c.recipe.Nodes)); pages.Load() != want {
			t.Errorf("five questions and a later one have read %d pages, want %d", pages.Load(), want)
		}
	})
}

func TestCancelledQuestionSpoilsNoOtherOnesLook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := slowCluster(t)
		impatient, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		var asking sync.WaitGroup
		defer asking.Wait()
		asking.Go(func() { c.observe(impatient) })
		synctest.Wait()

		for _, each := range c.observe(t.Context()).servers {
			if err := each.fault(); err != nil {
				t.Errorf("node %s: %v", each.node, err)
			}
		}
	})
}
