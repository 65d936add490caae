package released_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// archived is the content of a cluster at two moments of its archive.
type archived struct {
	Moment time.Time `json:"moment"` // of Middle
	Middle backedUp  `json:"middle"`
	End    backedUp  `json:"end"`
}

// recordArchive records an encrypted archive with its key. Its segments have puts, deletes, a row with a TTL, a dropped
// table, the copy of a new one, changed settings, and two scans of a table without history.
func recordArchive(t *testing.T, into string) {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true, Zones: []string{"east"}})
	c.StartAll(t)
	administer(t, c,
		"tables create plain --no-history", "rows put plain key value", "tables read-only plain on",
		"tables create scanned --no-history", "rows put scanned kept base", "rows put scanned replaced base", "rows put scanned deleted base",
		"tables create dropped --history manual", "rows put dropped key value",
		"tables create app --history 1h", "rows put app kept base", "rows put app replaced base", "rows put app deleted base",
		"rows put app expiring base --ttl 48h", "tables history app --keep 30d", "tables prefer app --zone east",
		"tables limit app --size 1GiB --writes 5000", "tables limit --default --reads 9000",
		"access grant billing=writer --table app", "access default none --yes",
	)
	dir := t.TempDir()
	location := filepath.Join(dir, "archive")
	recipient, err := c.Command(t, "backup", "keygen", filepath.Join(dir, "test.key")).Output()
	if err != nil {
		t.Fatal(err)
	}
	args := c.AsAdmin("backup", "run", location, "--recipient", strings.TrimSpace(string(recipient)), "--every", "1s")
	archiver := rig.StartBackground(t, c.Command(t, args...))
	awaitArchived(t, c, location, "app")

	administer(t, c, "rows put scanned replaced middle", "rows remove scanned deleted", "rows put scanned added middle")
	// The subtest gives the second cluster a folder of its own.
	t.Run("scan", func(t *testing.T) { awaitScannedRow(t, dir, "scanned", "added") })

	var want archived
	administer(t, c, "rows put app replaced middle", "rows remove app deleted", "rows put app passing middle --ttl 24h")
	want.Moment = awaitArchived(t, c, location, "app")
	want.Middle = chainOf(t, c)

	administer(t, c, "rows put app replaced end", "tables remove dropped --yes", "tables create later --history manual", "rows put later key value")
	awaitArchived(t, c, location, "later")
	administer(t, c,
		"rows put app deleted again", "rows put app €/binary \xfe\x02", "tables limit app --writes 6000", "cluster prefer --zone east",
		"access grant reports=reader --table later",
		"rows put scanned replaced end", "rows remove scanned added", "rows put scanned €/binary \xfe\x02",
	)
	want.End = chainOf(t, c)
	if err = archiver.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	archiver.Exits(t, 0)
	writeJSON(t, filepath.Join(dir, "archived.json"), want)
	writeArchive(t, filepath.Join(into, "archive.zip"), dir)
}

// awaitArchived waits until an archive reaches beyond the last revision of a table, and returns that revision's time.
func awaitArchived(t *testing.T, c *rig.Cluster, location, table string) time.Time {
	t.Helper()
	revisions := logOf(t, c, table)
	last := revisions[len(revisions)-1].Time
	rig.Eventually(t, rig.Patience, func() error {
		out, err := c.Command(t, "backup", "status", location, "-o", "json").Output()
		if err != nil {
			return fmt.Errorf("backup status: %w", err)
		}
		var status struct{ Stored time.Time }
		if err = json.Unmarshal(out, &status); err != nil {
			return err
		}
		if !status.Stored.After(last) {
			return fmt.Errorf("the archive reaches %v, and table %s was written at %v", status.Stored, table, last)
		}
		return nil
	})
	return last
}

// awaitScannedRow waits until the archive in dir has a row of a table without history. Such a table
// has no log to compare the archive's time with, so it is restored into a second cluster.
func awaitScannedRow(t *testing.T, dir, table, key string) {
	t.Helper()
	scratch := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	scratch.StartAll(t)
	restore := scratch.AsAdmin("backup", "restore", filepath.Join(dir, "archive"),
		"--identity", filepath.Join(dir, "test.key"), "--table", table)
	rig.Eventually(t, rig.Patience, func() error {
		scratch.Exits(t, 0, restore)
		code, out := scratch.Tidal(t, scratch.AsAdmin("rows", "get", table, key)...)
		if code == 0 {
			return nil
		}
		scratch.Admin(t, 0, "tables remove "+table+" --yes")
		return fmt.Errorf("the archive lacks the row: %s", out)
	})
}

// logOf returns the revisions of a small history table that has been written.
func logOf(t *testing.T, c *rig.Cluster, table string) []api.LogRevision {
	t.Helper()
	var page struct{ Revisions []api.LogRevision }
	err := c.GetAny("/v1/tables/"+table+"/log", &page)
	if err != nil || len(page.Revisions) == 0 {
		t.Fatalf("table %s has %d revisions: %v", table, len(page.Revisions), err)
	}
	return page.Revisions
}

// A record's age does not matter: only an archiver prunes, the moment is absolute, and restored leases have their whole TTLs.
func TestReleasedArchivesRestoreToTheirEndAndToAMoment(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	forEachRecord(t, "archive.zip", checkArchive)
}

// checkArchive verifies a recorded archive, and restores both of its moments.
func checkArchive(t *testing.T, path string) {
	t.Helper()
	dir := t.TempDir()
	readArchive(t, path, dir)
	var want archived
	readJSON(t, filepath.Join(dir, "archived.json"), &want)
	location, key := filepath.Join(dir, "archive"), filepath.Join(dir, "test.key")
	for _, moment := range []struct {
		name  string
		flags []string
		want  *backedUp
	}{
		{"middle", []string{"--to", want.Moment.Format(time.RFC3339Nano)}, &want.Middle},
		{"end", nil, &want.End},
	} {
		t.Run(moment.name, func(t *testing.T) {
			c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
			c.Exits(t, 0, []string{"backup", "verify", location, "--identity", key})
			c.StartAll(t)
			restore := c.AsAdmin("backup", "restore", location, "--identity", key)
			c.Exits(t, 0, append(restore, moment.flags...))
			checkRestored(t, c, moment.want)
		})
	}
}
