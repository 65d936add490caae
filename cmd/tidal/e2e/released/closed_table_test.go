package released_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/node/backup"
)

// A restore sends rows in batches of about 2 MB. With these sizes, its upload stalls in the second batch of the table
// partial. The values are repetitive, so the record stays small.
const (
	partialTableRows   = 90
	partialRowBytes    = 40 << 10
	bytesBeforeStalled = 2800 << 10
)

// recordClosedTables records a backup, and the data of a node whose restore from that backup was killed. The restore
// has finished the table complete, has filled a part of the table partial, and has not opened the table waiting.
func recordClosedTables(t *testing.T, path string) {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	backupFile := filepath.Join(c.Dir, "backup.gz")
	var want backedUp
	// The subtest gives the second cluster a folder of its own.
	if !t.Run("backup", func(t *testing.T) { want = backUpThreeTables(t, backupFile) }) {
		return
	}

	c.StartAll(t)
	killRestoreMidway(t, c, backupFile)
	c.Admin(t, 0, "rows put complete after-restore value")
	want.Tables["complete"].Rows["after-restore"] = []byte("value")
	stopAll(t, c)

	removeNodeSetup(t, c)
	must(t, os.RemoveAll(c.Certs()))
	writeJSON(t, filepath.Join(c.Dir, "restored.json"), want)
	writeArchive(t, path, c.Dir)
}

// backUpThreeTables writes a backup, and returns its content. A restore takes the tables in the order of their names.
func backUpThreeTables(t *testing.T, backupFile string) backedUp {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	administer(t, c,
		"tables create complete --no-history", "rows put complete key value",
		"tables create partial --no-history", "tables limit partial --size 1GiB",
		"tables create waiting --history manual", "rows put waiting key first", "rows put waiting key second",
	)
	for i := range partialTableRows {
		c.Admin(t, 0, fmt.Sprintf("rows put partial row%02d %s", i, strings.Repeat("x", partialRowBytes)))
	}

	c.Admin(t, 0, "backup create "+backupFile)
	return chainOf(t, c, filepath.Base(backupFile))
}

// killRestoreMidway runs a restore through a relay that stalls, so that it is always killed at the same row.
func killRestoreMidway(t *testing.T, c *rig.Cluster, backupFile string) {
	t.Helper()
	relay := startStallingRelay(t, c.Nodes[0].Listen)
	throughRelay := []*rig.Node{{Listen: relay.listener.Addr().String()}}
	restore := rig.StartBackground(t, c.Command(t, c.AsAdminAt(throughRelay, "backup", "restore", backupFile)...))

	rig.Eventually(t, rig.Patience, func() error {
		if !relay.hasStalled() {
			return fmt.Errorf("the restore has sent only %d bytes:\n%s", relay.uploaded.Load(), restore.Output())
		}
		return nil
	})
	must(t, restore.Cmd.Process.Kill())
	restore.Exits(t, killedBySignal)
}

// stallingRelay forwards TCP to a node, and drops all that its clients send after bytesBeforeStalled.
type stallingRelay struct {
	listener net.Listener
	uploaded atomic.Int64
	running  sync.WaitGroup
}

func startStallingRelay(t *testing.T, nodeAddress string) *stallingRelay {
	t.Helper()
	listener, err := net.Listen("tcp", rig.FreePorts(t, 1)[0])
	must(t, err)
	relay := &stallingRelay{listener: listener}
	t.Cleanup(func() {
		listener.Close()
		relay.running.Wait()
	})

	relay.running.Go(func() {
		for {
			fromClient, closed := listener.Accept()
			if closed != nil {
				return
			}
			relay.running.Go(func() { relay.forward(fromClient, nodeAddress) })
		}
	})
	return relay
}

func (r *stallingRelay) hasStalled() bool { return r.uploaded.Load() > bytesBeforeStalled }

// forward serves one connection, until its client closes it.
func (r *stallingRelay) forward(fromClient net.Conn, nodeAddress string) {
	defer fromClient.Close()
	toNode, err := net.Dial("tcp", nodeAddress)
	if err != nil {
		return
	}
	defer toNode.Close()
	r.running.Go(func() { io.Copy(fromClient, toNode) })

	buffer := make([]byte, 16<<10)
	for {
		size, closed := fromClient.Read(buffer)
		if closed != nil {
			return
		}
		r.uploaded.Add(int64(size))
		if !r.hasStalled() {
			toNode.Write(buffer[:size])
		}
	}
}

func TestReleasedClosedTablesStayClosedUntilTheirRestoreIsComplete(t *testing.T) {
	t.Parallel()
	forEachRecord(t, "closed-tables.zip", checkClosedTables)
}

func checkClosedTables(t *testing.T, path string) {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	readArchive(t, path, c.Dir)
	var want backedUp
	readJSON(t, filepath.Join(c.Dir, "restored.json"), &want)
	c.StartAll(t)

	c.Admin(t, 0, "rows get complete key", "value")
	wantClosed(t, c, "/v1/tables/partial/rows/row00")
	wantClosed(t, c, "/v1/tables/waiting/rows/key")

	results := restoreRecordedBackup(t, c)
	if !results["complete"].Kept {
		t.Errorf("the restore has not left the finished table to its clients: %+v", results["complete"])
	}
	if partial := results["partial"]; partial.Present == 0 || partial.Written == 0 {
		t.Errorf("the restore has not continued in the middle of the table: %+v", partial)
	}
	checkRestored(t, c, &want)
	administer(t, c, "rows put partial new value", "rows put waiting new value")
}

// wantClosed requires that a row can be neither read nor written, because its table is closed.
func wantClosed(t *testing.T, c *rig.Cluster, rowPath string) {
	t.Helper()
	for method, body := range map[string]string{http.MethodGet: "", http.MethodPut: "overwritten"} {
		answer := c.Must(t, 0, method, rowPath, body, nil)
		isNotReady := answer.Status == http.StatusServiceUnavailable && strings.Contains(answer.String(), string(api.CodeNotReady))
		if !isNotReady || !strings.Contains(answer.String(), "closed") {
			t.Errorf("%s %s: %.200s, want a refusal because the table is closed", method, rowPath, answer)
		}
	}
}

// restoreRecordedBackup repeats the command that was killed, and returns its result for each table.
func restoreRecordedBackup(t *testing.T, c *rig.Cluster) map[string]backup.Restored {
	t.Helper()
	var messages strings.Builder
	restore := c.Command(t, c.AsAdmin("backup", "restore", filepath.Join(c.Dir, "backup.gz"), "-o", "json")...)
	restore.Stderr = &messages
	output, err := restore.Output()
	if err != nil {
		t.Fatalf("continue the restore: %v\n%s", err, &messages)
	}

	var report struct{ Tables []backup.Restored }
	must(t, json.Unmarshal(output, &report))
	results := map[string]backup.Restored{}
	for _, result := range report.Tables {
		results[result.Table] = result
	}
	return results
}
