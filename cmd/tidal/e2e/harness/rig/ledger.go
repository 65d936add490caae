package rig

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

// LedgerEntry is a write of a ledger.
type LedgerEntry struct {
	api.Change

	Index uint64 // of its version; 0: it was not acknowledged
	Began time.Time
	Took  time.Duration
}

// ledgerWriters is the number of concurrent writers.
const ledgerWriters = 4

// StartLedger starts writers of a table. stop waits for them and returns their writes in the
// table's order. When ctx ends, writes in flight are given up.
func StartLedger(ctx context.Context, cl *client.Client, table string, next func(n int) api.Change) (stop func() []LedgerEntry) {
	running, end := context.WithCancel(ctx)
	var writers sync.WaitGroup
	entries := make([][]LedgerEntry, ledgerWriters)
	for w := range entries {
		writers.Go(func() {
			for n := w; running.Err() == nil; n += ledgerWriters {
				e := LedgerEntry{Change: next(n), Began: time.Now()}
				if version, err := cl.Batch(ctx, table, []api.Change{e.Change}, client.BatchOptions{}); err == nil {
					e.Index = version.Index
				}
				e.Took = time.Since(e.Began)
				entries[w] = append(entries[w], e)
			}
		})
	}
	return func() []LedgerEntry {
		end()
		writers.Wait()
		all := slices.Concat(entries...)
		slices.SortFunc(all, func(a, b LedgerEntry) int { return cmp.Compare(a.Index, b.Index) })
		return all
	}
}

// ClientOf returns a client of some nodes.
func (c *Cluster) ClientOf(t *testing.T, nodes ...*Node) *client.Client {
	t.Helper()
	o := client.Options{TLS: c.TLS}
	for _, n := range nodes {
		o.Endpoints = append(o.Endpoints, c.Scheme()+n.Listen)
	}
	cl, err := client.New(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

// ScanTable returns a table's values by key.
func ScanTable(t *testing.T, cl *client.Client, table string, o client.ScanOptions) map[string]string {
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

// DestroyDisks kills nodes and deletes their data.
func (c *Cluster) DestroyDisks(t *testing.T, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		n.Kill()
		dir := filepath.Join(c.Dir, n.ID)
		if err := cmp.Or(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
			t.Fatal(err)
		}
	}
}

// StartDecoding starts a command. wait demands its success, and decodes its stdout into a
// non-nil result.
func StartDecoding(t *testing.T, cmd *exec.Cmd, result any) (wait func()) {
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
