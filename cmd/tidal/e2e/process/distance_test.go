package process_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// gateway calls etcd's API at a node, and returns the answer and its time.
func (c *cluster) gateway(t *testing.T, node int, path, body string) (string, time.Duration) {
	t.Helper()
	begun := time.Now()
	a, err := c.call(node, http.MethodPost, "/v3"+path, body, nil)
	if err != nil || a.status != http.StatusOK {
		t.Errorf("%s at %s: %s, %v", path, c.nodes[node].id, a, err)
	}
	return string(a.body), time.Since(begun)
}

// putAndRead writes a value through one node and reads it through another. It returns the time of the read.
func (c *cluster) putAndRead(t *testing.T, writer, reader int, serializable bool) time.Duration {
	t.Helper()
	value := base64.StdEncoding.EncodeToString(fmt.Append(nil, time.Now().UnixNano()))
	key := base64.StdEncoding.EncodeToString([]byte(c.nodes[writer].id))
	c.gateway(t, writer, "/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, key, value))
	answer, took := c.gateway(t, reader, "/kv/range", fmt.Sprintf(`{"key":%q,"serializable":%t}`, key, serializable))
	if !strings.Contains(answer, value) {
		t.Errorf("%s misses a write through %s (serializable: %t): %s", c.nodes[reader].id, c.nodes[writer].id, serializable, answer)
	}
	return took
}

func TestEtcdReadsAtEveryNodeSeeTheWritesBeforeThem(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{direct: true})
	c.startAll(t)
	c.expectOutput(t, 0, "", "tables", "create", "etcd", "--history", "1h")
	for i := range 90 {
		c.putAndRead(t, i%3, i/3%3, false)
		c.putAndRead(t, i%3, i%3, true)
	}
}

func TestFarNodesReadAndRenewWithFewRoundTrips(t *testing.T) {
	onDemand(t, "TIDAL_ZONES", "zones")
	c := newCluster(t, clusterOptions{zones: []string{farZone, farZone, farZone}})
	c.startAll(t)
	c.expectOutput(t, 0, "", "tables", "create", "etcd", "--history", "1h")
	c.admin(t, 0, "tables handover etcd --to n1 --ttl 10m")
	c.gateway(t, 0, "/lease/grant", `{"ID":7,"TTL":600}`)
	c.putAndRead(t, 0, 0, false)
	const samples, roundTrip = 11, 2 * farDelay
	measure := func(what string, most float64, callers int, do func() time.Duration) {
		times := make([]time.Duration, callers*samples)
		var running sync.WaitGroup
		for caller := range callers {
			running.Go(func() {
				for i := range samples {
					times[caller*samples+i] = do()
				}
			})
		}
		running.Wait()
		slices.Sort(times)
		trips := float64(times[len(times)/2]) / float64(roundTrip)
		t.Logf("%s: %.1f round trips", what, trips)
		if trips > most {
			t.Errorf("%s takes more than %.1f round trips", what, most)
		}
	}
	for node, role := range []string{"the owner", "a follower"} {
		measure("a serializable read after a write at "+role, 0.4, 1, func() time.Duration { return c.putAndRead(t, node, node, true) })
		measure("a linearizable read at "+role, 1.4, 1, func() time.Duration { return c.putAndRead(t, 2, node, false) })
		measure("a renewal of 8 clients at "+role, 1.4+float64(node), 8, func() time.Duration {
			_, took := c.gateway(t, node, "/lease/keepalive", `{"ID":7}`)
			return took
		})
	}
}

func TestSerializableReadsSeeTheirNodesWritesThroughHandOvers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{direct: true})
	c.startAll(t)
	c.expectOutput(t, 0, "", "tables", "create", "etcd", "--history", "1h")
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for node := range c.nodes {
		clients.Go(func() {
			for ctx.Err() == nil && !t.Failed() {
				c.putAndRead(t, node, node, true)
			}
		})
	}
	for i := range 40 {
		_, _ = c.call(0, http.MethodPut, "/v1/tables/etcd/owner", fmt.Sprintf(`{"to":%q}`, c.nodes[i%3].id), nil) // a refusal changes nothing
		pause(20 * time.Millisecond)
	}
	if term := c.table(t, 0, "etcd").Term; term < 10 {
		t.Errorf("the table is in term %d: it was hardly handed over", term)
	}
}
