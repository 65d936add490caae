package process_test

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
)

const (
	// quickBalancer shortens the balancer's wait after a node has started or stopped.
	quickBalancer = "settle-after=1s," + quickReturn
	scalePatience = 2 * time.Minute
)

// admin runs a command that must exit with a code and print some words.
func (c *cluster) admin(t *testing.T, code int, line string, words ...string) string {
	t.Helper()
	got, out := c.tidal(t, c.asAdminAt(c.runningNodes(), strings.Fields(line)...)...)
	if got != code || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(out, w) }) {
		t.Fatalf("tidal %s: exit %d, want %d and %q\n%s", line, got, code, words, out)
	}
	return out
}

func (c *cluster) runningNodes() []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return !n.running() })
}

// getAny reads a JSON document from the first node that answers.
func (c *cluster) getAny(path string, to any) error {
	last := errors.New("no node runs")
	for _, n := range c.runningNodes() {
		a, err := c.call(slices.Index(c.nodes, n), http.MethodGet, path, "", map[string]string{api.HeaderTimeout: "2s"})
		if err == nil && a.status == http.StatusOK {
			return json.Unmarshal(a.body, to)
		}
		last = errors.Join(err, fmt.Errorf("%s at %s: %s", path, n.id, a))
	}
	return last
}

// awaitBalance waits until the balance meets a condition.
func (c *cluster) awaitBalance(t *testing.T, what string, met func(*api.Balance) bool) (b api.Balance) {
	t.Helper()
	eventually(t, scalePatience, func() error {
		b = api.Balance{}
		if err := c.getAny("/v1/cluster/balance", &b); err != nil || met(&b) {
			return err
		}
		return fmt.Errorf("want %s: %+v", what, b)
	})
	return b
}

// awaitDown waits until a node has lost its lease.
func (c *cluster) awaitDown(t *testing.T, n *node) {
	t.Helper()
	c.awaitBalance(t, n.id+" down", func(b *api.Balance) bool {
		return slices.ContainsFunc(b.Nodes, func(l api.NodeLoad) bool { return l.Node == n.id && !l.Live })
	})
}

// joinEmpty starts nodes with empty data directories, has them join the running ones, and waits
// until they are ready.
func (c *cluster) joinEmpty(t *testing.T, nodes ...*node) {
	t.Helper()
	via := c.runningNodes()
	for _, n := range nodes {
		if err := errors.Join(os.RemoveAll(filepath.Join(c.dir, n.id)), c.configureJoin(n, via)); err != nil {
			t.Fatal(err)
		}
		n.start(t, c.o.faults)
	}
	for _, n := range nodes {
		eventually(t, scalePatience, func() error { return c.health(slices.Index(c.nodes, n)) })
	}
}

// configureJoin rewrites a node's configuration, so that it joins the cluster through other nodes.
func (c *cluster) configureJoin(n *node, via []*node) error {
	var urls []string
	for _, m := range via {
		urls = append(urls, fmt.Sprintf("%q", c.scheme()+m.reached(m.proxy)))
	}
	membership := regexp.MustCompile(`\n\[cluster.members\]\n(.+\n)+|join = .*\n`)
	return os.WriteFile(n.config, []byte(membership.ReplaceAllString(c.toml(n), "join = ["+strings.Join(urls, ", ")+"]\n")), 0o600)
}

// exitsCleanly waits until a node ends by itself, with code 0.
func (n *node) exitsCleanly(t *testing.T) {
	t.Helper()
	select {
	case <-n.process.Exited():
	case <-time.After(scalePatience):
		t.Fatalf("%s still runs after its removal", n.id)
	}
	if code := n.process.State().ExitCode(); code != 0 {
		t.Fatalf("%s: exit %d after its removal, want 0", n.id, code)
	}
}

// defaultTables creates n tables with the default replica count.
func (c *cluster) defaultTables(t *testing.T, n int) (names []string) {
	t.Helper()
	for i := range n {
		names = append(names, fmt.Sprintf("t%d", i))
		if a := c.must(t, 0, http.MethodPut, "/v1/tables/"+names[i], "", nil); a.status/100 != 2 {
			t.Fatalf("create %s: %s", names[i], a)
		}
	}
	return names
}

// preload spreads incompressible rows of 1,536 floats over the tables.
func (c *cluster) preload(t *testing.T, tables []string, megabytes int) {
	t.Helper()
	const rowBytes = 6144
	var g errgroup.Group
	g.SetLimit(64)
	for i := range megabytes * 1e6 / rowBytes {
		g.Go(func() error {
			value := make([]byte, rowBytes)
			rand.Read(value)
			return poll(scalePatience, func() error { // a full write buffer answers 429
				a, err := c.call(i%len(c.founders()), http.MethodPut, fmt.Sprintf("/v1/tables/%s/rows/p%09d", tables[i%len(tables)], i), string(value), nil)
				if err == nil && a.status/100 != 2 {
					err = fmt.Errorf("preload: %s", a)
				}
				return err
			})
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}

// verifyReplicas stops the writers, and reads each row from every running replica of its table.
func (c *cluster) verifyReplicas(t *testing.T, f *fleet, tables []string) *report {
	t.Helper()
	f.stop()
	r := summarise(f.writes(), time.Since(f.began))
	t.Logf("%s", r)
	for _, name := range tables {
		var table api.Table
		eventually(t, scalePatience, func() error { return c.getAny("/v1/tables/"+name, &table) })
		var holders []int
		for i, n := range c.nodes {
			if n.running() && slices.ContainsFunc(table.Replicas, func(r api.Replica) bool { return r.Node == n.id }) {
				holders = append(holders, i)
			}
		}
		rows := slices.DeleteFunc(append(f.writes(), f.unsent(tables)...), func(w write) bool { return w.table != name })
		if len(holders) == 0 || !slices.ContainsFunc(rows, func(w write) bool { return w.outcome == acked }) {
			t.Fatalf("table %s has no running replica or no acknowledged row: %+v", name, table)
		}
		eventually(t, scalePatience, func() error { return c.compareReplicas(name, holders, rows) }) // followers may lag
	}
	return r
}

// compareReplicas scans the writers' rows on each holder's own replica, and returns the first one
// that contradicts its write's answer or another replica.
func (c *cluster) compareReplicas(table string, holders []int, writes []write) error {
	var first map[string]seen
	for _, i := range holders {
		found := map[string]seen{}
		for after := "w"; after != ""; {
			a, err := c.call(i, http.MethodGet, "/v1/tables/"+table+"/rows?consistency=local&after="+after, "", nil)
			var page api.Page
			if err != nil || a.status != http.StatusOK || json.Unmarshal(a.body, &page) != nil {
				return errors.Join(err, fmt.Errorf("scan %s on %s: %s", table, c.nodes[i].id, a))
			}
			for _, r := range page.Rows {
				found[r.Key] = seen{found: true, etag: fmt.Sprintf("%q", r.Version), value: r.Value}
			}
			after = page.Next
		}
		if first == nil {
			first = found
		}
		for _, w := range writes {
			if wrong := (&row{write: w, truth: new(first[w.key])}).judge(found[w.key]); wrong != "" {
				return fmt.Errorf("%s: %s/%s: %s", c.nodes[i].id, table, w.key, wrong)
			}
		}
	}
	return nil
}

func (r *report) refusedNothing(t *testing.T) {
	t.Helper()
	if r.refused > 0 {
		t.Errorf("%d of %d writes were not answered 2xx", r.refused, r.total)
	}
}
