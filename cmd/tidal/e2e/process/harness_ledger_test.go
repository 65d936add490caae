package process_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// ledgerEntry is a write of a ledger.
type ledgerEntry struct {
	api.Change

	index uint64 // of its version; 0: it was not acknowledged
	began time.Time
	took  time.Duration
}

// ledgerWriters is the number of concurrent writers.
const ledgerWriters = 4

// startLedger starts writers of a table. stop waits for them and returns their writes in the
// table's order. When ctx ends, writes in flight are given up.
func startLedger(ctx context.Context, cl *client.Client, table string, next func(n int) api.Change) (stop func() []ledgerEntry) {
	running, end := context.WithCancel(ctx)
	var writers sync.WaitGroup
	entries := make([][]ledgerEntry, ledgerWriters)
	for w := range entries {
		writers.Go(func() {
			for n := w; running.Err() == nil; n += ledgerWriters {
				e := ledgerEntry{Change: next(n), began: time.Now()}
				if version, err := cl.Batch(ctx, table, []api.Change{e.Change}, client.BatchOptions{}); err == nil {
					e.index = version.Index
				}
				e.took = time.Since(e.began)
				entries[w] = append(entries[w], e)
			}
		})
	}
	return func() []ledgerEntry {
		end()
		writers.Wait()
		all := slices.Concat(entries...)
		slices.SortFunc(all, func(a, b ledgerEntry) int { return cmp.Compare(a.index, b.index) })
		return all
	}
}

// clientOf returns a client of some nodes.
func (c *cluster) clientOf(t *testing.T, nodes ...*node) *client.Client {
	t.Helper()
	o := client.Options{TLS: c.tls}
	for _, n := range nodes {
		o.Endpoints = append(o.Endpoints, c.scheme()+n.listen)
	}
	cl, err := client.New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

func scanTable(t *testing.T, cl *client.Client, table string, o client.ScanOptions) map[string]string {
	t.Helper()
	rows := map[string]string{}
	for row, err := range cl.Rows(t.Context(), table, o) {
		if err != nil {
			t.Fatal(err)
		}
		rows[row.Key] = string(row.Value)
	}
	return rows
}

// destroyDisks kills nodes and deletes their data.
func (c *cluster) destroyDisks(t *testing.T, nodes ...*node) {
	t.Helper()
	for _, n := range nodes {
		n.kill()
		dir := filepath.Join(c.dir, n.id)
		if err := cmp.Or(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
			t.Fatal(err)
		}
	}
}

// startDecoding starts a command. wait demands its success, and decodes its stdout into a
// non-nil result.
func startDecoding(t *testing.T, cmd *exec.Cmd, result any) (wait func()) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		err := cmd.Wait()
		if err == nil && result != nil {
			err = json.Unmarshal(stdout.Bytes(), result)
		}
		if err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
		}
	}
}
