package faults_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
)

// Parameters of the clients that record a history.
const (
	crowdKeys    = 8 // rows at a time
	crowdClients = 8 // per row
	// crowdLife is the time for which one row is used. Writes of unknown outcome stay open to the end of a
	// history, and too many make the check intractable.
	crowdLife    = 12 * time.Second
	crowdThink   = 20 * time.Millisecond // at most, between an answer and the next request
	crowdQueries = 90                    // percent of the reads of a history table
)

// sharedRowClients is a set of clients that read and write a few shared rows through random nodes, without retries.
// Their requests and responses form the history to check.
type sharedRowClients struct {
	targets []rig.Target
	clients []*http.Client
	tables  []api.Table
	retired atomic.Int64 // so many of the first targets get no requests, since these clients would trust any cluster there
	began   time.Time
	stopped chan struct{}
	wg      sync.WaitGroup
	mu      struct {
		sync.Mutex
		acts                 []act
		refused              map[string]int
		sampled, byFollowers int // answered queries that nodes have reported as slow
	}
}

// gather starts the clients.
func gather(t *testing.T, targets []rig.Target, tables []api.Table) *sharedRowClients {
	t.Helper()
	c := &sharedRowClients{targets: targets, tables: tables, began: time.Now(), stopped: make(chan struct{})}
	c.mu.refused = map[string]int{}
	for _, tg := range targets {
		tr := rig.Transport(tg.TLS)
		t.Cleanup(tr.CloseIdleConnections)
		c.clients = append(c.clients, &http.Client{Transport: tr})
	}
	for i := range crowdKeys * crowdClients {
		c.wg.Go(func() { c.run(i) })
	}
	c.startSampling()
	t.Cleanup(c.stop)
	return c
}

// stop waits for pending requests and stops the clients. It is idempotent.
func (c *sharedRowClients) stop() {
	select {
	case <-c.stopped:
		return
	default:
	}
	close(c.stopped)
	c.wg.Wait()
}

// pick draws a target.
func (c *sharedRowClients) pick() int {
	first := int(c.retired.Load())
	return first + rand.IntN(len(c.targets)-first)
}

// table returns the table of a client's rows.
func (c *sharedRowClients) table(client int) *api.Table {
	return &c.tables[client%crowdKeys%len(c.tables)]
}

// key returns a client's current row.
func (c *sharedRowClients) key(client int) string {
	row := client % crowdKeys
	since := time.Since(c.began) + crowdLife*time.Duration(row)/crowdKeys // not all change at once
	return fmt.Sprintf("%s/rows/r%d-%d", c.table(client).Name, row, since/crowdLife)
}

// tag is the entity tag of a version of a client's row.
func (c *sharedRowClients) tag(client int, version uint64) string {
	return api.ETag(api.Version{Table: c.table(client).ID, Index: version})
}

// run is one client.
func (c *sharedRowClients) run(client int) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	last := act{} // the last operation that returned a version
	for n := 0; ; n++ {
		select {
		case <-timer.C:
		case <-c.stopped:
			return
		}
		key := c.key(client)
		if last.key != key {
			last = act{key: key}
		}
		a := act{client: client, key: key, asked: choose(last.told, fmt.Sprintf("%d.%d", client, n))}
		a.asked.revisions = c.table(client).History != ""
		a.asked.query = a.asked.revisions && a.asked.kind == actGet && rand.IntN(100) < crowdQueries
		c.ask(c.pick(), &a)
		if a.told.known {
			last = a
			if a.asked.kind == actDelete && !a.told.failed {
				last.told.at = 0
			}
		}
		timer.Reset(rand.N(crowdThink))
	}
}

// choose draws a request. Some are conditional on the row's last observed state.
func choose(last told, value string) asked {
	a := asked{}
	switch draw := rand.IntN(100); {
	case draw < 45:
		return a
	case draw < 92:
		a.kind, a.value = actPut, value
	default:
		a.kind = actDelete
	}
	if rand.IntN(2) == 0 {
		return a
	}
	a.match = last.at
	a.absent = last.known && last.at == 0 && a.kind == actPut
	return a
}

// patience draws a client's timeout. Most are shorter than the node's own retries.
func (c *sharedRowClients) patience() time.Duration {
	if rand.IntN(4) == 0 {
		return 12 * time.Second
	}
	return time.Second + rand.N(2*time.Second)
}

// request returns the HTTP request of an operation.
func (c *sharedRowClients) request(ctx context.Context, node int, a *act) (*http.Request, error) {
	method := [...]string{http.MethodGet, http.MethodPut, http.MethodDelete}[a.asked.kind]
	path, text := a.key, a.asked.value
	if a.asked.query {
		table, row, _ := strings.Cut(a.key, "/rows/")
		method, path = http.MethodPost, table+"/txn"
		text = fmt.Sprintf(`{"then":[{"key":%q,"get":true}]}`, row)
	}
	body := io.Reader(http.NoBody)
	if text != "" {
		body = rig.OneShot{Reader: strings.NewReader(text)} // prevents retries by net/http
	}
	if a.client >= firstLateClient {
		body = io.MultiReader(lateStart{}, body)
	}
	req, err := http.NewRequestWithContext(ctx, method, c.targets[node].Base+"/v1/tables/"+path, body)
	if err != nil {
		return nil, err
	}
	req.ContentLength = int64(len(text))
	if a.asked.match != 0 {
		req.Header.Set("If-Match", c.tag(a.client, a.asked.match))
	}
	if a.asked.absent {
		req.Header.Set("If-None-Match", "*")
	}
	return req, nil
}

// ask sends a request to a node and records the outcome.
func (c *sharedRowClients) ask(node int, a *act) {
	ctx, cancel := context.WithTimeout(context.Background(), c.patience())
	defer cancel()
	req, err := c.request(ctx, node, a)
	if err != nil {
		a.why = err.Error()
		c.note(*a, rig.Refused)
		return
	}
	a.began = time.Since(c.began)
	res, err := c.clients[node].Do(req)
	var text []byte
	if err == nil {
		text, err = io.ReadAll(res.Body)
		_ = res.Body.Close()
	}
	a.ended = time.Since(c.began)
	if err != nil {
		a.why = "no answer: " + rig.PlainText(err.Error())
		c.note(*a, rig.TransportOutcome(err))
		return
	}
	c.note(*a, c.read(a, res, text))
}

// read parses a response and returns the request's outcome.
func (c *sharedRowClients) read(a *act, res *http.Response, body []byte) rig.Outcome {
	var p api.Problem
	if res.StatusCode >= http.StatusBadRequest {
		_ = json.Unmarshal(body, &p) // other bodies leave the code empty
	}
	at, _ := api.ParseETag(res.Header.Get("ETag"))
	switch {
	case res.StatusCode == http.StatusOK && a.asked.query:
		a.told = queried(body)
	case res.StatusCode == http.StatusOK && a.asked.kind == actGet && at.Index != 0:
		a.told = told{known: true, at: at.Index, value: string(body)}
	case res.StatusCode == http.StatusNoContent && a.asked.kind != actGet && at.Index != 0:
		a.told = told{known: true, at: at.Index}
	case p.Code == api.CodeRowNotFound && a.asked.kind == actGet:
		a.told = told{known: true}
	case p.Code == api.CodePreconditionFailed && a.asked.kind != actGet:
		a.told = told{known: true, failed: true, at: at.Index}
	default:
		a.why = rig.PlainProblem(res, body)
		return rig.StatusOutcome(res.StatusCode)
	}
	return rig.Acked
}

// queried parses the result of a query for one row. A malformed one counts as a value that nobody wrote.
func queried(body []byte) told {
	var result api.TxnResult
	err := json.Unmarshal(body, &result)
	if err != nil || len(result.Results) != 1 || len(result.Results[0].Rows) > 1 {
		return told{known: true, at: 1, value: "malformed: " + string(body)}
	}
	rows := result.Results[0].Rows
	if len(rows) == 0 {
		return told{known: true}
	}
	return told{known: true, at: rows[0].Version.Index, value: string(rows[0].Value)}
}

// note adds an operation to the history, unless it was refused or is an unanswered read.
func (c *sharedRowClients) note(a act, became rig.Outcome) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !a.told.known {
		c.mu.refused[a.why]++
	}
	if a.told.known || (a.asked.kind != actGet && became != rig.Refused) {
		c.mu.acts = append(c.mu.acts, a)
	}
}

// final reads every row through each of some nodes, after the faults have ended.
func (c *sharedRowClients) final(nodes []int) (refusals []string) {
	for _, key := range slices.Sorted(maps.Keys(c.rows())) {
		for _, node := range nodes {
			a := act{client: crowdKeys*crowdClients + node, key: key}
			c.ask(node, &a)
			if !a.told.known {
				refusals = append(refusals, fmt.Sprintf("%s at %s: %s", key, c.targets[node].Name, a.why))
			}
			if len(refusals) == 10 { // each takes seconds
				return refusals
			}
		}
	}
	return refusals
}

// rows returns the history of each row.
func (c *sharedRowClients) rows() map[string][]act {
	rows := map[string][]act{}
	for _, a := range c.mu.acts {
		rows[a.key] = append(rows[a.key], a)
	}
	return rows
}
