package rig

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/client"
)

// CreateTables makes n tables without history named t0, t1, …, with a replica on every founder.
func (c *Cluster) CreateTables(t *testing.T, n int) []string {
	t.Helper()
	return c.CreateTablesOf(t, n, len(c.Founders()))
}

// CreateTablesOf makes n tables without history named t0, t1, …, with so many replicas.
func (c *Cluster) CreateTablesOf(t *testing.T, n, replicas int) []string {
	t.Helper()
	var names, owners []string
	for k := range n {
		name := fmt.Sprintf("t%d", k)
		i := k % len(c.Founders())
		a, err := c.createPlainTable(i, name, replicas)
		if err != nil || a.Status/100 != 2 {
			t.Fatalf("create %s: %v: %s", name, err, a)
		}
		table := c.Table(t, i, name)
		if table.Owner == "" {
			t.Fatalf("create %s: returned before it has an owner: %+v", name, table)
		}
		names, owners = append(names, name), append(owners, name+"="+table.Owner)
	}
	t.Logf("owners: %s", strings.Join(owners, " "))
	return names
}

// createPlainTable asks a node of any release for a table without history. Earlier releases refuse the field for that, and
// need none.
func (c *Cluster) createPlainTable(node int, name string, replicas int) (Answer, error) {
	path := "/v1/tables/" + name
	a, err := c.Call(node, http.MethodPut, path, fmt.Sprintf(`{"replicas":%d,"no_history":true}`, replicas), nil)
	if err == nil && a.Status == http.StatusBadRequest {
		return c.Call(node, http.MethodPut, path, fmt.Sprintf(`{"replicas":%d}`, replicas), nil)
	}
	return a, err
}

// Table describes a table as a node sees it.
func (c *Cluster) Table(t *testing.T, i int, name string) (table api.Table) {
	t.Helper()
	a := c.Must(t, i, http.MethodGet, "/v1/tables/"+name, "", nil)
	if err := json.Unmarshal(a.Body, &table); err != nil || a.Status != http.StatusOK {
		t.Fatalf("describe %s: %v: %s", name, err, a)
	}
	return table
}

// The size of a large idle cluster, and the time limit for all its groups to quiesce.
const (
	IdleTables   = 10_000
	IdlePatience = 5 * time.Minute
)

// NoComparisons keeps the first comparison of each table's replicas out of a measurement of an idle cluster.
const NoComparisons = "compare-every=8760h"

// CreateMany makes n tables from many clients at once.
func (c *Cluster) CreateMany(t *testing.T, n int) {
	t.Helper()
	begun := time.Now()
	var g errgroup.Group
	g.SetLimit(96)
	for k := range n {
		g.Go(func() error {
			for end := time.Now().Add(Patience); ; {
				a, err := c.createPlainTable(k%len(c.Nodes), fmt.Sprintf("t%d", k), 3)
				switch {
				case err != nil:
					return fmt.Errorf("create t%d: %w", k, err)
				case a.Status/100 == 2:
					return nil
				case a.Status != http.StatusServiceUnavailable || time.Now().After(end): // on a busy machine an election can outlast the request
					return fmt.Errorf("create t%d: %s", k, a)
				}
			}
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d tables made in %v", n, time.Since(begun).Round(time.Millisecond))
}

// AwaitAwake waits until so many groups are awake on each node.
func (c *Cluster) AwaitAwake(t *testing.T, patience time.Duration, want int) {
	t.Helper()
	begun := time.Now()
	for i, n := range c.Nodes {
		Eventually(t, patience, func() error {
			awake, err := c.Metric(i, "tidal_raft_groups_awake")
			if err == nil && int(awake) != want {
				err = fmt.Errorf("%s: %v groups are awake, want %d", n.ID, awake, want)
			}
			return err
		})
	}
	t.Logf("all quiet after %v", time.Since(begun).Round(time.Millisecond))
}

// DefaultTables creates n tables without history, with the default replica count.
func (c *Cluster) DefaultTables(t *testing.T, n int) (names []string) {
	t.Helper()
	for i := range n {
		names = append(names, fmt.Sprintf("t%d", i))
		if a, err := c.createPlainTable(0, names[i], 0); err != nil || a.Status/100 != 2 {
			t.Fatalf("create %s: %v: %s", names[i], err, a)
		}
	}
	return names
}

// PreloadedBytes is the size of a row of Preload: 1,536 floats.
const PreloadedBytes = 6144

// PreloadedPath returns the path of the nth row of Preload.
func PreloadedPath(tables []string, n int) string {
	return "/v1/tables/" + tables[n%len(tables)] + "/rows/" + preloadedKey(n)
}

func preloadedKey(n int) string { return fmt.Sprintf("p%09d", n) }

// Preload spreads incompressible rows over the tables. It fills one table after the other, so that all keys ascend. Rows
// for ten tables in turn leave compactions behind, which would slow down the requests that a test measures afterwards.
func (c *Cluster) Preload(t *testing.T, tables []string, megabytes int) {
	t.Helper()
	const rowsOfBatch, batchesAtOnce = 64, 4
	rowCount := megabytes * 1e6 / PreloadedBytes
	cl := c.ClientOf(t, c.Founders()...)

	var g errgroup.Group
	g.SetLimit(batchesAtOnce)
	for position, table := range tables {
		var rows []int
		for row := position; row < rowCount; row += len(tables) {
			rows = append(rows, row)
		}

		for batch := range slices.Chunk(rows, rowsOfBatch) {
			g.Go(func() error { return preloadRows(t.Context(), cl, table, batch) })
		}
	}

	if err := g.Wait(); err != nil {
		t.Fatalf("preload: %v", err)
	}
}

// preloadRows repeats its request, because a node with a full write buffer answers 429.
func preloadRows(ctx context.Context, cl *client.Client, table string, rows []int) error {
	changes := make([]api.Change, len(rows))
	for i, row := range rows {
		changes[i] = api.Change{Key: preloadedKey(row), Value: make([]byte, PreloadedBytes)}
		rand.Read(changes[i].Value)
	}

	return Poll(ScalePatience, func() error {
		_, err := cl.Batch(ctx, table, changes, client.BatchOptions{})
		return err
	})
}
