package backup_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// This test runs the commands of docs/repair/troubleshooting.md on file systems that rows have filled.
func TestDrillsFreeFullDisks(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Run("delete", func(t *testing.T) {
		d := newFullDrill(t, 3, 192, 192, 192)
		d.load("scratch", 4)
		d.fillDisks("events", "2025-")
		d.expectText(d.followPage("repair/troubleshooting.md", "Disks are full"), "until it has 80 MiB")
		d.mustShell(d.Nodes[0], "tidal tables remove scratch --yes")
		d.followPage("repair/troubleshooting.md", "Delete rows")
		d.expectWritable(0)
	})
	t.Run("history", func(t *testing.T) {
		d := newFullDrill(t, 3, 192, 192, 192)
		d.mustShell(d.Nodes[0], "tidal tables create jobs --history 24h")
		d.fillDisks("jobs", "done/")
		d.followPage("repair/troubleshooting.md", "Compact a history table")
		d.expectWritable(0)
	})
	t.Run("new nodes", func(t *testing.T) {
		d := newFullDrill(t, 6, 192, 192, 192)
		d.fillDisks("events", "2025-")
		for _, n := range d.Nodes[3:] {
			n.Start(t, "")
		}
		d.mustShell(d.Nodes[0], "tidal wait ready --node n4 --node n5 --node n6")
		d.followPage("repair/troubleshooting.md", "Add space")
		d.expectWritable(3)
	})
	t.Run("snapshot", func(t *testing.T) {
		d := newFullDrill(t, 3, 0, 0, 320)
		d.load("orders", 120)
		d.mustShell(d.Nodes[2], "systemctl stop tidal")
		overflowLogs(d, "orders")
		d.mustShell(d.Nodes[2], "systemctl start tidal")
		rig.Eventually(t, time.Minute, func() error {
			if out, _ := d.shell(d.Nodes[0], "tidal status"); !strings.Contains(out, "node n3 has no disk space to copy table orders") {
				return errors.New(out)
			}
			return nil
		})
		d.followPage("repair/troubleshooting.md", "A snapshot does not fit")
		if out := d.mustShell(d.Nodes[0], "tidal tables check orders"); strings.Count(out, " same ") != 3 {
			t.Errorf("want three equal replicas:\n%s", out)
		}
	})
}

// newFullDrill starts three founders on disks of so many MiB, or without a limit for 0. Further nodes can join.
func newFullDrill(t *testing.T, nodes int, disks ...int) *drill {
	t.Helper()
	d := &drill{Cluster: rig.NewCluster(t, rig.Options{Nodes: nodes, Joiners: nodes - 3, Direct: true, Plain: true}), t: t}
	var endpoints []string
	for i, n := range d.Nodes {
		if i < len(disks) && disks[i] > 0 {
			d.OnTmpfs(t, n, disks[i]<<20)
		}
		endpoints = append(endpoints, "'http://"+n.Listen+"'")
	}
	d.StartAll(t)
	operator := "version = 1\ncurrent = 'test'\n[clusters.test]\nendpoints = [" + strings.Join(endpoints, ", ") + "]\n"
	if err := os.WriteFile(filepath.Join(d.Dir, "operator.toml"), []byte(operator), 0o600); err != nil {
		t.Fatal(err)
	}
	d.mustShell(d.Nodes[0], "tidal tables create orders --no-history && tidal tables create events --no-history && tidal tables create scratch --no-history")
	return d
}

// putRandom writes a row of 1 MiB, and returns the status of the first answer other than 429.
func (d *drill) putRandom(table, prefix string, row int) (status int) {
	value := make([]byte, 1<<20)
	_, _ = rand.Read(value)
	rig.Eventually(d.t, time.Minute, func() error {
		a := d.Must(d.t, 0, http.MethodPut, fmt.Sprintf("/v1/tables/%s/rows/%s%03d", table, prefix, row), string(value), nil)
		status = a.Status
		if status != http.StatusNoContent && status != http.StatusInsufficientStorage {
			return errors.New(a.String())
		}
		return nil
	})
	return status
}

func (d *drill) load(table string, mib int) {
	for row := range mib {
		if status := d.putRandom(table, "2025-", row); status != http.StatusNoContent {
			d.t.Fatalf("row %d of %s: %d", row, table, status)
		}
	}
}

// overflowLogs writes more than a table's log keeps, and returns when the first two nodes have
// truncated their logs. A node scans its logs only once a second, and a replica that returned before
// that would need no snapshot. The metric shows the size that the last scan found.
func overflowLogs(d *drill, table string) {
	const logLimit = 64 << 20

	awaitShortLogs(d)

	var hasTruncated [2]bool
	checkLogs := func() error {
		for node := range hasTruncated {
			size, err := d.Metric(node, "tidal_raft_log_bytes")
			if err == nil && size > logLimit {
				hasTruncated[node] = true
			}
		}
		if !hasTruncated[0] || !hasTruncated[1] {
			return fmt.Errorf("not both nodes have truncated their logs: %v", hasTruncated)
		}
		return nil
	}
	for row := range 80 {
		if status := d.putRandom(table, "2025-", row); status != http.StatusNoContent {
			d.t.Fatalf("row %d of %s: %d", row, table, status)
		}
		_ = checkLogs() // the scan may also come before the last row
	}
	rig.Eventually(d.t, time.Minute, checkLogs)
}

// awaitShortLogs returns when the first two nodes have dropped the entries of earlier writes. After a fast load, those
// entries alone can exceed the limit of a log, although no replica lacks them.
func awaitShortLogs(d *drill) {
	const shortLogBytes = 8 << 20

	for node := range 2 {
		rig.Eventually(d.t, time.Minute, func() error {
			size, err := d.Metric(node, "tidal_raft_log_bytes")
			if err != nil {
				return err
			}

			if size > shortLogBytes {
				return fmt.Errorf("the logs of node n%d still have %v bytes", node+1, size)
			}

			return nil
		})
	}
}

// fillDisks writes rows until puts have been refused for longer than logs and compactions take to give space back.
func (d *drill) fillDisks(table, prefix string) {
	row, taken := 0, time.Now()
	rig.Eventually(d.t, 3*time.Minute, func() error {
		for d.putRandom(table, prefix, row) == http.StatusNoContent {
			row, taken = row+1, time.Now()
		}
		if time.Since(taken) < 8*time.Second {
			return fmt.Errorf("%d rows were accepted", row)
		}
		return nil
	})
}

func (d *drill) expectWritable(node int) {
	if a := d.Must(d.t, node, http.MethodPut, "/v1/tables/events/rows/k", "v", nil); a.Status != http.StatusNoContent {
		d.t.Errorf("a put afterwards: %s", a)
	}
}
