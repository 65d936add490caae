package faults_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
)

// A follower's answer looks like the owner's. Only a node's report of a slow request tells them apart: it names no owner
// if the node has passed the request to none. So some clients send the bodies of their queries late, which gives a
// sample on a machine of any speed. A node reports about one request a second.
const (
	lateClients     = 3                              // per row of a history table
	lateBy          = 550 * time.Millisecond         // above the default of log.slow_request
	firstLateClient = crowdKeys * (crowdClients + 1) // above those of the final reads
	sampleEvery     = 500 * time.Millisecond         // a node forgets its reports when it restarts
)

// lateStart is an empty reader that takes its time.
type lateStart struct{}

func (lateStart) Read([]byte) (int, error) {
	rig.Pause(lateBy)
	return 0, io.EOF
}

// startSampling starts the late clients, and collects the reports of each node.
func (c *sharedRowClients) startSampling() {
	for i := range crowdKeys * lateClients {
		if client := firstLateClient + i; c.table(client).History != "" {
			c.wg.Go(func() { c.queryLate(client) })
		}
	}
	for node := range c.targets {
		c.wg.Go(func() { c.sample(node) })
	}
}

// rest waits, and reports whether the clients go on.
func (c *sharedRowClients) rest(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-c.stopped:
		return false
	}
}

// queryLate is one late client.
func (c *sharedRowClients) queryLate(client int) {
	for c.rest(crowdThink) {
		a := act{client: client, key: c.key(client), asked: asked{revisions: true, query: true}}
		c.ask(c.pick(), &a)
	}
}

// sample counts the answered queries that a node reports.
func (c *sharedRowClients) sample(node int) {
	seen := map[int64]bool{}
	for c.rest(sampleEvery) {
		for _, r := range c.slowRequests(node) {
			if at := r.Time.UnixNano(); !seen[at] {
				seen[at] = true
				c.noteSlow(&r)
			}
		}
	}
}

// slowRequests returns a node's reports, or none if it does not answer.
func (c *sharedRowClients) slowRequests(node int) []api.SlowRequest {
	ctx, cancel := context.WithTimeout(context.Background(), c.patience())
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.targets[node].Base+"/v1/node/traffic", http.NoBody)
	if err != nil {
		return nil
	}
	res, err := c.clients[node].Do(req)
	if err != nil {
		return nil
	}
	defer res.Body.Close()
	var traffic api.Traffic
	if err = json.NewDecoder(res.Body).Decode(&traffic); err != nil {
		return nil
	}
	return traffic.Slow
}

// noteSlow counts a report if it is of a query that has read one of the clients' rows.
func (c *sharedRowClients) noteSlow(r *api.SlowRequest) {
	ours := slices.ContainsFunc(c.tables, func(t api.Table) bool { return t.Name == r.Table })
	if !ours || r.Op != api.OpQuery.String() || r.Code != "" || r.Rows == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.sampled++
	if r.Owner == "" {
		c.mu.byFollowers++
	}
}

// sampledQueries returns how many queries of the sample followers have answered, and its size.
func (c *sharedRowClients) sampledQueries() (byFollowers, all int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.byFollowers, c.mu.sampled
}
