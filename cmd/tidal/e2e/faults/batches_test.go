package faults_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
)

// batchRows is the number of rows in each batch of a batcher.
const batchRows = 20

// batcher repeatedly writes the same rows in batches while it scans them. Every page must come from a
// single batch.
type batcher struct {
	targets []rig.Target
	table   string
	clients []*http.Client
	stopped chan struct{}
	stop    func()
	wg      sync.WaitGroup

	mu struct {
		sync.Mutex
		acked, pages int
		refused      map[string]bool // values of the refused batches
		wrong        []string
	}
}

// launchBatcher starts a batcher on a table.
func launchBatcher(t *testing.T, targets []rig.Target, table string) *batcher {
	t.Helper()
	b := &batcher{targets: targets, table: table, stopped: make(chan struct{})}
	b.mu.refused = map[string]bool{}
	for _, tg := range targets {
		b.clients = append(b.clients, &http.Client{Transport: rig.Transport(tg.TLS), Timeout: 20 * time.Second})
	}
	b.stop = sync.OnceFunc(func() {
		close(b.stopped)
		b.wg.Wait()
		for _, c := range b.clients {
			c.CloseIdleConnections()
		}
	})
	t.Cleanup(b.stop)
	b.wg.Go(b.write)
	for _, query := range []string{"", "&consistency=local"} {
		b.wg.Go(func() { b.read(query) })
	}
	return b
}

// each calls f for one node after the other until the batcher is stopped.
func (b *batcher) each(f func(turn int) (again bool)) {
	for turn := 0; ; turn++ {
		wait := 2 * time.Millisecond
		if !f(turn) {
			wait = 20 * time.Millisecond
		}
		select {
		case <-b.stopped:
			return
		case <-time.After(wait):
		}
	}
}

func (b *batcher) ask(turn int, method, query string, body []byte) (rig.Outcome, []byte) {
	i := turn % len(b.targets)
	req, err := http.NewRequest(method, b.targets[i].Base+"/v1/tables/"+b.table+"/rows"+query, http.NoBody)
	if err != nil {
		return rig.Refused, nil
	}
	if body != nil {
		req.Body, req.ContentLength = rig.OneShot{Reader: bytes.NewReader(body)}, int64(len(body))
	}
	res, err := b.clients[i].Do(req)
	if err != nil {
		return rig.TransportOutcome(err), nil
	}
	answer, err := io.ReadAll(res.Body)
	if err = errors.Join(err, res.Body.Close()); err != nil {
		return rig.Unknown, nil
	}
	if res.StatusCode == http.StatusOK {
		return rig.Acked, answer
	}
	return rig.StatusOutcome(res.StatusCode), answer
}

func (b *batcher) write() {
	b.each(func(turn int) bool {
		var body []byte
		for i := range batchRows {
			body = api.AppendChange(body, &api.Change{Key: fmt.Sprintf("batch-%02d", i), Value: []byte(strconv.Itoa(turn))})
		}
		end, _ := b.ask(turn, http.MethodPost, "", body)
		b.mu.Lock()
		defer b.mu.Unlock()
		switch end {
		case rig.Acked:
			b.mu.acked++
		case rig.Refused:
			b.mu.refused[strconv.Itoa(turn)] = true
		case rig.Unsent, rig.Unknown, rig.Doubled:
		}
		return end == rig.Acked
	})
}

func (b *batcher) read(query string) {
	b.each(func(turn int) bool {
		end, body := b.ask(turn, http.MethodGet, "?prefix=batch-"+query, nil)
		if end != rig.Acked {
			return false
		}
		why := b.judge(body)
		b.mu.Lock()
		defer b.mu.Unlock()
		b.mu.pages++
		if why != "" {
			b.mu.wrong = append(b.mu.wrong, b.targets[turn%len(b.targets)].Name+query+": "+why)
		}
		return true
	})
}

// judge describes the fault in a page, or returns "".
func (b *batcher) judge(body []byte) string {
	var p api.Page
	if err := json.Unmarshal(body, &p); err != nil {
		return err.Error()
	}
	if len(p.Rows) == 0 {
		return "" // none was written yet
	}
	if len(p.Rows) != batchRows || p.Next != "" {
		return fmt.Sprintf("%d rows, next %q", len(p.Rows), p.Next)
	}
	mixed := func(r api.Row) bool {
		return r.Version != p.Rows[0].Version || !bytes.Equal(r.Value, p.Rows[0].Value)
	}
	if slices.ContainsFunc(p.Rows, mixed) {
		return fmt.Sprintf("parts of several batches: %+v", p.Rows)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if v := string(p.Rows[0].Value); b.mu.refused[v] {
		return "batch " + v + " was refused as not done, and is there"
	}
	return ""
}

// report stops the batcher and reports its findings.
func (b *batcher) report(t *testing.T) {
	t.Helper()
	b.stop()
	b.mu.Lock()
	defer b.mu.Unlock()
	t.Logf("%d batches acknowledged, %d refused, %d pages read", b.mu.acked, len(b.mu.refused), b.mu.pages)
	if len(b.mu.wrong) > 0 {
		t.Errorf("%d pages are wrong:\n%s", len(b.mu.wrong), strings.Join(b.mu.wrong[:min(5, len(b.mu.wrong))], "\n"))
	}
}

// await waits until n more batches are acknowledged and n more pages read.
func (b *batcher) await(t *testing.T, n int) {
	t.Helper()
	counts := func() (int, int) {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.mu.acked, b.mu.pages
	}
	batches, pages := counts()
	rig.Eventually(t, time.Minute, func() error {
		if nowBatches, nowPages := counts(); nowBatches < batches+n || nowPages < pages+n {
			return fmt.Errorf("%d batches and %d pages, want %d of each", nowBatches-batches, nowPages-pages, n)
		}
		return nil
	})
}
