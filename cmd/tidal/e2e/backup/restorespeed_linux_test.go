package backup_test

// These tests restore the same data with this build and with release 0.8.0, in turns. Each restores into three empty
// nodes of its own release.

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

// restoreContest holds a cluster whose data is destroyed before each restore.
type restoreContest struct {
	c    *rig.Cluster
	site *archiveSite
	file string

	rounds int // Each has one restore by the release, and then one by this build.
}

func newRestoreContest(t *testing.T, rounds int) *restoreContest {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Direct: true})

	// The release writes the backups, so that it can read them too.
	for _, node := range c.Nodes {
		node.Program = rig.Foreign(t, "tidal-0.8.0")
	}
	c.StartAll(t)
	site := newArchiveSite(t, c)
	site.program = c.Nodes[0].Program

	return &restoreContest{c: c, site: site, file: filepath.Join(c.Dir, "full.gz"), rounds: rounds}
}

func (r *restoreContest) createFile(t *testing.T) {
	t.Helper()
	expectCode(t, 0, r.site.command(t, r.c.AsAdmin("create", r.file, "--rate", "1TiB")...))
}

func (r *restoreContest) restoreFile(t *testing.T, _ ...string) *exec.Cmd {
	t.Helper()
	return r.site.command(t, r.c.AsAdmin("restore", r.file, "-o", "json")...)
}

// compare returns the best times of the release and of this build.
func (r *restoreContest) compare(t *testing.T, restore func(*testing.T, ...string) *exec.Cmd, rows int) (ofRelease, ofBuild time.Duration) {
	t.Helper()
	var timesOfRelease, timesOfBuild []time.Duration
	for range r.rounds {
		timesOfRelease = append(timesOfRelease, r.measure(t, rig.Foreign(t, "tidal-0.8.0"), restore, rows))
		timesOfBuild = append(timesOfBuild, r.measure(t, rig.Binary(t), restore, rows))
	}
	return slices.Min(timesOfRelease), slices.Min(timesOfBuild)
}

func (r *restoreContest) measure(t *testing.T, program string, restore func(*testing.T, ...string) *exec.Cmd, rows int) time.Duration {
	t.Helper()
	r.c.DestroyDisks(t, r.c.Nodes...)
	r.site.program = program
	for _, node := range r.c.Nodes {
		node.Program = program
	}
	r.c.StartAll(t)

	var report restoreReport
	command := restore(t)
	cost := costOf(t, command, &report)

	var timeOfNodes time.Duration
	for _, timeOfNode := range r.c.ProcessorTime(t) {
		timeOfNodes += timeOfNode
	}
	timeOfCommand := command.ProcessState.UserTime() + command.ProcessState.SystemTime()
	tier.Figuref(t, "%-11s %s; CPU of the command %.1f s, and of the nodes %.1f s",
		filepath.Base(program), cost, timeOfCommand.Seconds(), timeOfNodes.Seconds())

	var written int64
	for _, table := range report.Tables {
		written += table.Written
	}
	if written != int64(rows) {
		t.Fatalf("the restore has written %d rows, want %d", written, rows)
	}
	return cost.took
}

// withNoise adds the fifth by which two runs of the same program can differ.
func withNoise(ofRelease time.Duration) time.Duration { return ofRelease + ofRelease/5 }

func TestRestoreSpeedIsThatOfTheRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)

	// A restore of 2 GB takes minutes, which evens out the machine's noise without a second round.
	for _, size := range []struct{ megabytes, rounds int }{{200, 2}, {2000, 1}} {
		megabytes := size.megabytes
		t.Run(fmt.Sprint(megabytes, "MB"), func(t *testing.T) {
			contest := newRestoreContest(t, size.rounds)
			cl := contest.c.ClientOf(t, contest.c.Nodes...)
			_, _, err := cl.PutTable(t.Context(), "large", api.TableSettings{History: "manual"})
			succeed(t, err)

			// Half of the rows are in the archive's base, and half in its segments.
			loadRandomRows(t, cl, "a", megabytes/2)
			archiver := contest.site.startArchiver(t, "--rate=1TiB")
			loadRandomRows(t, cl, "b", megabytes/2)
			archiver.awaitStored(t, time.Now())
			archiver.stop(t)
			contest.createFile(t)

			t.Log("from a file:")
			ofRelease, ofBuild := contest.compare(t, contest.restoreFile, megabytes*randomRowsPerMegabyte)
			tier.Goal(t, "the restore from a file", ofBuild, withNoise(ofRelease))

			t.Log("from an archive:")
			ofRelease, ofBuild = contest.compare(t, contest.site.restore, megabytes*randomRowsPerMegabyte)
			tier.Goal(t, "the restore from an archive", ofBuild, withNoise(ofRelease))
		})
	}
}

func TestRestoreSpeedOfThousandSmallTables(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	const tables = 1000
	contest := newRestoreContest(t, 1)
	contest.c.CreateMany(t, tables)

	cl := contest.c.ClientOf(t, contest.c.Nodes...)
	var puts errgroup.Group
	puts.SetLimit(16)
	for table := range tables {
		puts.Go(func() error {
			_, err := cl.Put(t.Context(), "t"+strconv.Itoa(table), "key", []byte("value"), client.WriteOptions{})
			return err
		})
	}
	succeed(t, puts.Wait())
	contest.createFile(t)

	ofRelease, ofBuild := contest.compare(t, contest.restoreFile, tables)
	tier.Goal(t, "the restore of 1,000 tables, beside the release", ofBuild, withNoise(ofRelease))
	tier.Goal(t, "the restore of 1,000 tables", ofBuild, 20*time.Second)
}
