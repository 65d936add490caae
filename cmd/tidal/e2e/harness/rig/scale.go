package rig

import (
	"context"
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

	"tidal/node/api"
	"tidal/pki"
)

const (
	// QuickBalancer shortens the balancer's wait after a node has started or stopped.
	QuickBalancer = "settle-after=1s," + QuickReturn
	// ScalePatience is the time limit for the moves of replicas.
	ScalePatience = 2 * time.Minute
)

// RunningNodes returns the nodes that have a process.
func (c *Cluster) RunningNodes() []*Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool { return !n.Running() })
}

// GetAny reads a JSON document from the first node that answers.
func (c *Cluster) GetAny(path string, to any) error {
	last := errors.New("no node runs")
	for _, n := range c.RunningNodes() {
		a, err := c.Call(slices.Index(c.Nodes, n), http.MethodGet, path, "", map[string]string{api.HeaderTimeout: "2s"})
		if err == nil && a.Status == http.StatusOK {
			return json.Unmarshal(a.Body, to)
		}
		last = errors.Join(err, fmt.Errorf("%s at %s: %s", path, n.ID, a))
	}
	return last
}

// AwaitBalance waits until the balance meets a condition.
func (c *Cluster) AwaitBalance(t *testing.T, what string, met func(*api.Balance) bool) (b api.Balance) {
	t.Helper()
	Eventually(t, ScalePatience, func() error {
		b = api.Balance{}
		if err := c.GetAny("/v1/cluster/balance", &b); err != nil || met(&b) {
			return err
		}
		return fmt.Errorf("want %s: %+v", what, b)
	})
	return b
}

// AwaitDown waits until a node has lost its lease.
func (c *Cluster) AwaitDown(t *testing.T, n *Node) {
	t.Helper()
	c.AwaitBalance(t, n.ID+" down", func(b *api.Balance) bool {
		return slices.ContainsFunc(b.Nodes, func(l api.NodeLoad) bool { return l.Node == n.ID && !l.Live })
	})
}

// JoinEmpty starts nodes with empty data directories, has them join the running ones, and waits
// until they are ready.
func (c *Cluster) JoinEmpty(t *testing.T, nodes ...*Node) {
	t.Helper()
	via := c.RunningNodes()
	for _, n := range nodes {
		if err := errors.Join(os.RemoveAll(filepath.Join(c.Dir, n.ID)), c.rekeyIfRevoked(t.Context(), n), c.ConfigureJoin(n, via)); err != nil {
			t.Fatal(err)
		}
		n.Start(t, c.Options.Faults)
	}
	for _, n := range nodes {
		Eventually(t, ScalePatience, func() error { return c.Health(slices.Index(c.Nodes, n)) })
	}
}

// Rekey gives nodes new keys, which they need to join again after their removal.
func (c *Cluster) Rekey(ctx context.Context, nodes ...*Node) error {
	renewal := pki.Renewal{Rekey: true}
	for _, n := range nodes {
		renewal.What = append(renewal.What, "node/"+n.ID)
	}
	_, err := pki.Renew(ctx, c.Certs(), renewal, time.Now())
	return err
}

// rekeyIfRevoked is Rekey for a node whose key the authority's directory lists as revoked.
func (c *Cluster) rekeyIfRevoked(ctx context.Context, n *Node) error {
	files, _ := pki.Survey(c.Certs(), time.Now()) // A cluster without TLS has no directory.
	isRevoked := func(e pki.Entry) bool {
		return e.Path == pki.NodeFiles(c.Certs(), n.ID).Cert && e.State == pki.StateRevoked
	}
	if !slices.ContainsFunc(files, isRevoked) {
		return nil
	}
	return c.Rekey(ctx, n)
}

// ConfigureJoin rewrites a node's configuration, so that it joins the cluster through other nodes.
func (c *Cluster) ConfigureJoin(n *Node, via []*Node) error {
	var urls []string
	for _, m := range via {
		urls = append(urls, fmt.Sprintf("%q", c.Scheme()+m.reached(m.Proxy)))
	}
	membership := regexp.MustCompile(`\n\[cluster.members\]\n(.+\n)+|join = .*\n`)
	return os.WriteFile(n.Config, []byte(membership.ReplaceAllString(c.TOML(n), "join = ["+strings.Join(urls, ", ")+"]\n")), 0o600)
}

// ExitsCleanly waits until a node ends by itself, with code 0.
func (n *Node) ExitsCleanly(t *testing.T) {
	t.Helper()
	select {
	case <-n.Process.Exited():
	case <-time.After(ScalePatience):
		t.Fatalf("%s still runs after its removal", n.ID)
	}
	if code := n.Process.State().ExitCode(); code != 0 {
		t.Fatalf("%s: exit %d after its removal, want 0", n.ID, code)
	}
}

// VerifyReplicas stops the writers, and reads each row from every running replica of its table.
func (c *Cluster) VerifyReplicas(t *testing.T, f *Fleet, tables []string) *Report {
	t.Helper()
	f.Stop()
	r := Summarise(f.Writes(), time.Since(f.Began))
	t.Logf("%s", r)
	for _, name := range tables {
		var table api.Table
		Eventually(t, ScalePatience, func() error { return c.GetAny("/v1/tables/"+name, &table) })
		var holders []int
		for i, n := range c.Nodes {
			if n.Running() && slices.ContainsFunc(table.Replicas, func(r api.Replica) bool { return r.Node == n.ID }) {
				holders = append(holders, i)
			}
		}
		rows := slices.DeleteFunc(append(f.Writes(), f.Unsent(tables)...), func(w Write) bool { return w.Table != name })
		if len(holders) == 0 || !slices.ContainsFunc(rows, func(w Write) bool { return w.Outcome == Acked }) {
			t.Fatalf("table %s has no running replica or no acknowledged row: %+v", name, table)
		}
		Eventually(t, ScalePatience, func() error { return c.compareReplicas(name, holders, rows) }) // followers may lag
	}
	return r
}

// compareReplicas scans the writers' rows on each holder's own replica, and returns the first one
// that contradicts its write's answer or another replica.
func (c *Cluster) compareReplicas(table string, holders []int, writes []Write) error {
	var first map[string]Seen
	for _, i := range holders {
		found := map[string]Seen{}
		for after := "w"; after != ""; {
			a, err := c.Call(i, http.MethodGet, "/v1/tables/"+table+"/rows?consistency=local&after="+after, "", nil)
			var page api.Page
			if err != nil || a.Status != http.StatusOK || json.Unmarshal(a.Body, &page) != nil {
				return errors.Join(err, fmt.Errorf("scan %s on %s: %s", table, c.Nodes[i].ID, a))
			}
			for _, r := range page.Rows {
				found[r.Key] = Seen{Found: true, etag: fmt.Sprintf("%q", r.Version), Value: r.Value}
			}
			after = page.Next
		}
		if first == nil {
			first = found
		}
		for _, w := range writes {
			if wrong := (&row{Write: w, truth: new(first[w.Key])}).judge(found[w.Key]); wrong != "" {
				return fmt.Errorf("%s: %s/%s: %s", c.Nodes[i].ID, table, w.Key, wrong)
			}
		}
	}
	return nil
}
