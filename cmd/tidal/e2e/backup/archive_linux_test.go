package backup_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/backup"
	"tidal/node/backup/bucket"
	"tidal/node/client"
)

// archivePlan holds the sizes that differ between the tiers.
type archivePlan struct {
	every, outage time.Duration
	moments       int
	roll          bool
}

// restoreReport is the output of a restore.
type restoreReport struct{ Tables []backup.Restored }

func TestArchiveRestoresRandomMomentsAndOutlivesAllDisks(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	plan := archivePlan{every: 300 * time.Millisecond, outage: time.Second, moments: 4}
	if !tier.Is(t, tier.Smoke) {
		plan = archivePlan{every: 10 * time.Second, outage: time.Minute, moments: 20, roll: true}
	}
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	site, cl := newArchiveSite(t, c), c.ClientOf(t, c.Nodes...)
	c.ExpectOutput(t, 0, "", "tables", "create", "app", "--history", "manual")
	c.ExpectOutput(t, 0, "", "tables", "history", "app", "--keep", "1h")
	model, stopWriters := startModel(t, cl, "app")
	began, last := site.archiveThroughTrouble(t, plan)
	ended := time.Now()
	last.awaitStored(t, ended)
	rig.Pause(plan.every * 9 / 10) // the worst time for a loss is just before a segment

	stopWriters()
	lost := time.Now()
	c.DestroyDisks(t, c.Nodes...)
	c.StartAll(t)
	rig.Eventually(t, time.Minute, func() error {
		if last.Running() {
			return errors.New("the archiver goes on with a wiped cluster")
		}
		return nil
	})
	if code := last.State().ExitCode(); code != 7 {
		t.Errorf("the archiver has ended with exit code %d", code)
	}
	expectCode(t, 7, site.command(t, c.AsAdmin("run", site.location, "--recipient", site.recipient)...))
	expectCode(t, 0, site.command(t, "verify", site.location, "--identity", site.key))
	expectCode(t, 0, site.command(t, "status", site.location, "--max-age", "5m"))
	expectCode(t, 10, site.command(t, "status", site.location, "--max-age", "1ms"))

	cl = c.ClientOf(t, c.Nodes...) // of the new cluster
	highest := int64(model.watched().Index)
	restore := func(name string, flags ...string) map[string]string {
		report := site.restoreReport(t, flags...)
		if opened := report.Tables[0].Revision; opened <= highest {
			t.Errorf("table %s opens at revision %d, and the lost one has had %d", name, opened, highest)
		}
		return rowsOf(t, cl, name)
	}
	revision := model.matchBetween(restore("app"), ended, lost)
	t.Logf("the new cluster has revision %d of %d", revision, highest)
	if revision == 0 {
		t.Fatal("the new cluster is at no revision since the last that the archiver reported as stored")
	}
	loss := model.lossAt(revision, lost)
	tier.Figuref(t, "the writes of %v are lost", loss)
	if !tier.Is(t, tier.Smoke) && loss > 15*time.Second {
		t.Error("the manual promises about 10 s")
	}
	c.ExpectOutput(t, 0, `keep +1h`, "tables", "limit", "app")
	random := rand.New(rand.NewPCG(tier.Seed(t), 0))
	for i := range plan.moments {
		name, at := fmt.Sprint("moment-", i), began.Add(time.Duration(random.Int64N(int64(ended.Sub(began)))))
		rows := restore(name, "--table", "app", "--as", name, "--to", at.Format(time.RFC3339Nano))
		if model.matchBetween(rows, at, at) == 0 {
			t.Errorf("the %d rows of %s are those of no revision that the table can have had then", len(rows), at)
		}
	}
	site.inspect(t, cl)
}

// restoreReport restores the archive. If the cluster was lost during a round, the last segment says that it lacks the
// table's changes, and a restore of the end repeats that with exit code 10.
func (s *archiveSite) restoreReport(t *testing.T, flags ...string) (report restoreReport) {
	t.Helper()
	var stderr strings.Builder
	cmd := s.restore(t, flags...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	lostInRound := len(flags) == 0 && cmd.ProcessState.ExitCode() == 10 && strings.Contains(stderr.String(), "table app: as of ")
	if err != nil && !lostInRound {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	succeed(t, json.Unmarshal(out, &report))
	return report
}

// archiveThroughTrouble runs two archivers through a roll, a kill and an outage. It returns the time from which they
// have all moments, and the one that still runs.
func (s *archiveSite) archiveThroughTrouble(t *testing.T, plan archivePlan) (time.Time, archiver) {
	t.Helper()
	rig.Pause(200 * time.Millisecond) // for rows in the base
	every := "--every=" + plan.every.String()
	first := s.startArchiver(t, every, "--keep=14d")
	began := time.Now()
	if plan.roll {
		if out := s.c.Roll(t, "--yes", "-o", "json"); out.Code != 0 {
			t.Fatalf("the roll: %s", out)
		}
	}
	second := s.startArchiver(t, every, "--keep=14d")
	first.awaitStored(t, time.Now())
	first.Kill()
	s.setDown(true)
	rig.Pause(plan.outage)
	if stored, err := second.stored(t.Context()); err != nil || time.Since(stored) < plan.outage {
		t.Errorf("without the bucket, the metric says %s: %v", stored, err)
	}
	s.setDown(false)
	third := s.startArchiver(t, every, "--keep=14d")
	second.stop(t)
	return began, third
}

// readObjects returns all objects below a folder.
func readObjects(t *testing.T, store bucket.Store, folder string, into map[string][]byte) {
	t.Helper()
	entries, err := store.List(t.Context(), folder)
	succeed(t, err)
	for _, e := range entries {
		name := path.Join(folder, e.Name)
		if e.Folder {
			readObjects(t, store, name, into)
			continue
		}
		body, err := store.Get(t.Context(), name)
		succeed(t, err)
		into[name], err = io.ReadAll(body)
		succeed(t, errors.Join(err, body.Close()))
	}
}

// inspect looks for plain rows in the objects. In the long tiers it also damages each, and has age decrypt a base.
func (s *archiveSite) inspect(t *testing.T, cl *client.Client) {
	t.Helper()
	objects := map[string][]byte{}
	readObjects(t, s.store(t), "", objects)
	names := slices.Sorted(maps.Keys(objects))
	names = slices.DeleteFunc(names, func(name string) bool { return strings.Contains(name, "/note-") }) // no restore needs one
	for name, content := range objects {
		if bytes.Contains(content, []byte("planted")) || (!bytes.HasPrefix(content, []byte("age-")) && path.Ext(name) != ".json") {
			t.Errorf("%s is not encrypted", name)
		}
	}
	if tier.Is(t, tier.Smoke) {
		return
	}
	file := filepath.Join(t.TempDir(), "base.gz")
	decrypt := exec.Command(rig.Foreign(t, "age"), "--decrypt", "--identity", s.key, "--output", file)
	decrypt.Stdin = bytes.NewReader(objects[path.Join(path.Dir(names[0]), "base-000001.age")])
	expectCode(t, 0, decrypt)
	expectCode(t, 0, s.command(t, "verify", file))
	newest := path.Dir(names[len(names)-1])
	for i, name := range names {
		for _, damaged := range [][]byte{nil, objects[name][:len(objects[name])/2], objects[names[(i+1)%len(names)]]} {
			s.replace(t, name, damaged)
			if damaged == nil && (i+1 == len(names) || strings.HasPrefix(path.Base(names[i+1]), "base-")) && path.Base(name) != "base.json" {
				t.Logf("without %s, the run is open: %t", name, strings.Contains(expectCode(t, 0, s.command(t, "verify", s.location, "--identity", s.key)), " open "))
				continue // the last segment of a run has no successor to miss it
			}
			expectCode(t, 3, s.command(t, "verify", s.location, "--identity", s.key))
			if path.Dir(name) == newest {
				expectCode(t, 3, s.restore(t, "--table", "app", "--as", "damaged"))
			}
		}
		s.replace(t, name, objects[name])
	}
	if _, err := cl.Table(t.Context(), "damaged"); err == nil {
		t.Error("a restore from a damaged archive has written")
	}
	t.Logf("each of %d objects was deleted, truncated and swapped", len(names))
}

// replace deletes an object, and stores other content under its name unless that is nil.
func (s *archiveSite) replace(t *testing.T, name string, content []byte) {
	t.Helper()
	store := s.store(t)
	succeed(t, store.Delete(t.Context(), name))
	if content != nil {
		succeed(t, store.Put(t.Context(), name, bytes.NewReader(content), int64(len(content))))
	}
}

func TestArchiveStorageTakesSingleEncryptedBackups(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	site, cl := newArchiveSite(t, c), c.ClientOf(t, c.Nodes...)
	table := c.CreateTables(t, 1)[0]
	rows := loadSmallRows(t, cl, table, 100)
	full, next := site.location+"/full.age", site.location+"/next.age"
	run := func(code int, args ...string) string {
		return expectCode(t, code, site.command(t, c.AsAdmin(args...)...))
	}
	run(0, "create", full, "--recipient", site.recipient)
	run(7, "create", full, "--recipient", site.recipient)
	run(1, "create", next, "--recipient", site.recipient, "--table", "absent")
	run(0, "create", next, "--recipient", site.recipient, "--since", full, "--identity", site.key)
	if out := run(3, "restore", full); !strings.Contains(out, "--identity") {
		t.Errorf("without the key: %s", out)
	}
	expectCode(t, 0, site.command(t, "list", full, "--identity", site.key))
	run(0, "restore", full, next, "--identity", site.key, "--table", table, "--as", "copy")
	if !maps.Equal(rig.ScanTable(t, cl, "copy", client.ScanOptions{}), rows) {
		t.Error("the restored rows differ")
	}
}
