package scale_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
)

// This test starts two of three listed members. They must wait for the third and report that, or the
// cluster could form twice. An operator can override the wait.
func TestFormingWaitsForEveryListedMember(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{})
	for _, n := range c.Nodes[:2] {
		n.Start(t, c.Options.Faults)
	}
	for i := range c.Nodes[:2] {
		rig.Eventually(t, rig.Patience, func() error { return waitsFor(c, i, "n3") })
	}
	// Nothing may change while the third is away.
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end); rig.Pause(200 * time.Millisecond) {
		for i := range c.Nodes[:2] {
			if err := waitsFor(c, i, "n3"); err != nil {
				t.Fatal(err)
			}
		}
	}
	// The operator forms the cluster without the third node, which remains a founder. One node alone is
	// not a majority.
	if code, out := c.Tidal(t, c.AsAdmin("cluster", "init", "--members", "n1", "--yes")...); code != 7 || !strings.Contains(out, "1 of the 3 listed members are named") {
		t.Fatalf("exit %d\n%s", code, out)
	}
	if code, out := c.Tidal(t, c.AsAdmin("cluster", "init", "--members", "n2,n1", "--yes")...); code != 0 || !strings.Contains(out, "is formed with n1, n2\n") || !strings.Contains(out, "start n3 with an empty") {
		t.Fatalf("exit %d\n%s", code, out)
	}
	c.Nodes[2].Start(t, c.Options.Faults)
	c.Healthy(t, rig.Patience)
	c.CreateTables(t, 1)

	// All three are founding voters of one cluster.
	var first api.Status
	for i, n := range c.Nodes {
		a := c.Must(t, i, http.MethodGet, "/cluster/status", "", nil)
		var s api.Status
		if err := json.Unmarshal(a.Body, &s); err != nil {
			t.Fatalf("%s: %v: %s", n.ID, err, a.Body)
		}
		if i == 0 {
			first = s
		}
		if s.ClusterID.IsZero() || s.ClusterID != first.ClusterID {
			t.Errorf("%s: cluster id %s, n1 says %s", n.ID, s.ClusterID, first.ClusterID)
		}
		voters := 0
		for _, m := range s.Members {
			if m.Voter {
				voters++
			}
		}
		if voters != 3 {
			t.Errorf("%s: %d meta voters, want 3: %s", n.ID, voters, a.Body)
		}
	}
}

// waitsFor returns an error unless node i is unready because a member is missing.
func waitsFor(c *rig.Cluster, i int, member string) error {
	a, err := c.Call(i, http.MethodGet, "/health", "", nil)
	if err != nil {
		return err
	}
	var h api.Health
	if err := json.Unmarshal(a.Body, &h); err != nil || a.Status != http.StatusServiceUnavailable {
		return fmt.Errorf("%s: /health %s: want 503 and reasons", c.Nodes[i].ID, a)
	}
	for _, r := range h.Reasons {
		if r.Code == "forming" && strings.Contains(r.Detail, member) {
			return nil
		}
	}
	return fmt.Errorf("%s: /health %s: want a reason forming that names %s", c.Nodes[i].ID, a, member)
}
