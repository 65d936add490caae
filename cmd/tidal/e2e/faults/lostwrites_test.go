package faults_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/manual"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// awaitPut writes a row through a node, as soon as the cluster takes it.
func awaitPut(t *testing.T, c *rig.Cluster, node int, key string) {
	t.Helper()
	rig.Eventually(t, rig.Patience, func() error {
		a, err := c.Call(node, http.MethodPut, "/v1/tables/t0/rows/"+key, key, nil)
		if err == nil && a.Status/100 != 2 {
			err = fmt.Errorf("put %s: %s", key, a)
		}
		return err
	})
}

// loseWrites leaves the first node stopped, with the only copy of some acknowledged rows. The other two serve.
func loseWrites(t *testing.T, c *rig.Cluster, keys []string) {
	t.Helper()
	holder, absent, restored := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	awaitPut(t, c, 0, "early")
	absent.Kill()
	restored.Kill()
	copyData(t, c, restored.ID, "older")

	restored.Start(t, "")
	for _, key := range keys {
		awaitPut(t, c, 0, key)
	}
	holder.Kill()
	restored.Kill()
	rename(t, c, restored.ID, "newer")
	rename(t, c, "older", restored.ID)

	// The older disk overtakes the counters that the holder has recorded, so that it is not refused.
	absent.Start(t, "")
	restored.Start(t, "")
	for i := range 150 {
		awaitPut(t, c, 1, fmt.Sprint("later", i))
	}
	restored.Kill()
	restored.Start(t, "")
	rig.Eventually(t, rig.Patience, func() error { return c.Health(2) })
}

// rescue is an operator who gets the lost rows out of the first node of a cluster.
type rescue struct {
	t       *testing.T
	cluster *rig.Cluster
}

// followPage runs the manual's commands, with the test's names in place of the examples.
func (r rescue) followPage(name, heading string) {
	t, c := r.t, r.cluster
	t.Helper()
	page, err := os.ReadFile("../../../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	steps, err := manual.Section(string(page), heading)
	if err != nil {
		t.Fatal(err)
	}

	holder := c.Nodes[0].ID
	names := strings.NewReplacer(
		"/var/lib/tidal/data", c.Data(holder), "127.0.0.1:9433", rig.FreePorts(t, 1)[0], "prod", "test", "orders", "t0",
		"--node-id a", "--node-id "+holder, "replace a", "replace "+holder, "of node a", "of node "+holder,
	)
	bin := t.TempDir()
	if err = os.Symlink(rig.Binary(t), filepath.Join(bin, "tidal")); err != nil {
		t.Fatal(err)
	}
	c.Exits(t, 0, c.AsAdminAt(c.Nodes[1:], "context", "add", "test", "--use"))

	const endJobs = "trap 'jobs -p | xargs -r kill' EXIT\n"
	for _, step := range steps {
		shell := exec.CommandContext(t.Context(), "bash", "-e", "-o", "pipefail", "-c", endJobs+names.Replace(step.Commands))
		shell.Dir = c.Dir
		shell.Env = append(c.Command(t).Env, "PATH="+bin+":"+os.Getenv("PATH"))
		shell.SysProcAttr = harness.DieWithParent()
		out, err := shell.CombinedOutput()
		if err == nil {
			step.Shows = names.Replace(step.Shows)
			err = step.Compare(string(out))
		}
		if err != nil {
			t.Fatalf("%s\n%v\n%s", step.Commands, err, out)
		}
	}
}

func TestLostWritesAreReportedAndRescuedAsTheManualSays(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{})
	c.StartAll(t)
	c.CreateTables(t, 1)
	holder, others := c.Nodes[0], c.Nodes[1:]
	lost := []string{"lost1", "lost2", "lost3"}
	loseWrites(t, c, lost)

	statusSays := func(text string) {
		t.Helper()
		rig.Eventually(t, rig.Patience, func() error {
			if code, out := c.Tidal(t, c.AsAdminAt(others, "status")...); code != 10 || !strings.Contains(out, text) {
				return fmt.Errorf("tidal status ends with %d, and does not say %q:\n%s", code, text, out)
			}
			return nil
		})
	}
	holder.Start(t, "")
	statusSays("the cluster has lost acknowledged writes to table t0")
	if a, err := c.Call(0, http.MethodGet, "/health", "", nil); err != nil || !strings.Contains(string(a.Body), `"lost-writes"`) {
		t.Errorf("the holder's health is %s, %v", a, err)
	}
	awaitPut(t, c, 1, "after")

	// The report outlasts all processes.
	holder.Kill()
	c.AwaitDown(t, holder)
	rig.Ends(t, holder, 3, "keep this disk")
	for _, n := range others {
		n.Kill()
		n.Start(t, "")
	}
	awaitPut(t, c, 1, "after")
	statusSays("node n1 may hold the last copy: keep this disk")
	c.Exits(t, 7, c.AsAdminAt(others, "node", "remove", holder.ID, "--dead", "--yes"), "holds acknowledged writes", "keep this disk")

	rescue{t: t, cluster: c}.followPage("repair/disasters.md", "Acknowledged writes are lost")
	for _, key := range append(lost, "early", "later149") {
		if a := c.Must(t, 1, http.MethodGet, "/v1/tables/t0/rows/"+key, "", nil); string(a.Body) != key {
			t.Errorf("row %s is %s", key, a)
		}
	}
	if loaded, err := os.ReadFile(filepath.Join(c.Dir, "lost.ndjson")); err != nil || strings.Count(string(loaded), "\n") != len(lost) {
		t.Errorf("the manual's steps find other rows than the lost ones: %s, %v", loaded, err)
	}

	rename(t, c, holder.ID, "kept")
	holder.Start(t, "")
	c.Healthy(t, rig.Patience)
	if _, out := c.Tidal(t, c.AsAdmin("status")...); strings.Contains(out, "acknowledged writes") {
		t.Errorf("the finding outlasts the disk:\n%s", out)
	}
}
