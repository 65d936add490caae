package backup_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

const randomRowsPerMegabyte = 250

// loadRandomRows writes rows of 4,000 bytes that do not compress.
func loadRandomRows(t *testing.T, cl *client.Client, prefix string, megabytes int) {
	t.Helper()
	for mb := range megabytes {
		changes := make([]api.Change, randomRowsPerMegabyte)
		for i := range changes {
			changes[i] = api.Change{Key: fmt.Sprintf("%s%05d/%03d", prefix, mb, i), Value: make([]byte, 4000)}
			_, _ = rand.Read(changes[i].Value)
		}
		rig.Eventually(t, 2*time.Minute, func() error {
			_, err := cl.Batch(t.Context(), "large", changes, client.BatchOptions{})
			return err
		})
	}
}

// archiveMemory returns the peaks in MiB for a table of which half is in the base, and half in the segments.
func archiveMemory(t *testing.T, megabytes int, history api.History) (archiving, restoring int) {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	site, cl := newArchiveSite(t, c), c.ClientOf(t, c.Nodes...)
	_, _, err := cl.PutTable(t.Context(), "large", api.TableSettings{History: history, NoHistory: history == ""})
	succeed(t, err)
	loadRandomRows(t, cl, "a", megabytes/2)
	a := site.startArchiver(t, "--rate=1TiB")
	loadRandomRows(t, cl, "b", megabytes/2)
	a.awaitStored(t, time.Now())
	peak, err := harness.Memory(a.PID(), harness.PeakResident)
	succeed(t, err)
	a.stop(t)
	c.DestroyDisks(t, c.Nodes...)
	c.StartAll(t)
	var report restoreReport
	restore := costOf(t, site.restore(t), &report)
	if report.Tables[0].Written != int64(megabytes)*randomRowsPerMegabyte {
		t.Errorf("%+v", report)
	}
	tier.Figuref(t, "%d MB, history %q: the archiver has %d MiB resident; the restore takes %s", megabytes, history, peak>>20, restore)
	return peak >> 20, restore.peak
}

func TestArchiveMemoryStaysFlatAtTenTimesTheData(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	// Each kind of table keeps about one core busy for a quarter of an hour, so they run side by
	// side. The peaks are those of single processes.
	var kinds sync.WaitGroup
	for _, history := range []api.History{"manual", ""} {
		kinds.Go(func() { expectFlatArchiveMemory(t, history) })
	}
	kinds.Wait()
}

func expectFlatArchiveMemory(t *testing.T, history api.History) {
	t.Helper()
	var archiving, restoring [2]int
	for i, megabytes := range []int{200, 2000} {
		t.Run(fmt.Sprint(megabytes, history), func(t *testing.T) { archiving[i], restoring[i] = archiveMemory(t, megabytes, history) })
	}
	if 2*archiving[1] > 3*archiving[0] || 2*restoring[1] > 3*restoring[0] {
		t.Error("ten times the data take more than 1.5 times the memory")
	}
}

// putLatencies returns the times of the puts that eight writers make as fast as they can.
func putLatencies(ctx context.Context, t *testing.T, cl *client.Client) (all []time.Duration) {
	t.Helper()
	var writers sync.WaitGroup
	var mu sync.Mutex
	for w := range 8 {
		writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				began := time.Now()
				_, err := cl.Put(t.Context(), "app", fmt.Sprint("k", w, "/", n%1000), fmt.Appendf(nil, "%0230d%s", n, rand.Text()), client.WriteOptions{})
				mu.Lock()
				all = append(all, time.Since(began))
				mu.Unlock()
				if err != nil {
					t.Errorf("a put: %v", err)
				}
			}
		})
	}
	writers.Wait()
	return all
}

func TestArchiveRaisesTheWritersP99ByAtMostAQuarter(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	site, cl := newArchiveSite(t, c), c.ClientOf(t, c.Nodes...)
	c.ExpectOutput(t, 0, "", "tables", "create", "app", "--history", "1h")
	measure := func() []time.Duration {
		ctx, cancel := context.WithTimeout(t.Context(), 31*time.Second)
		defer cancel()
		return putLatencies(ctx, t, cl)
	}
	var p99Without, p99With []time.Duration
	for range 3 {
		without := measure()
		a := site.startArchiver(t)
		with := measure()
		succeed(t, a.Stop(syscall.SIGTERM, time.Minute))
		t.Logf("p99 without the archiver %s (%d puts), with it %s (%d puts)", rig.P99(without), len(without), rig.P99(with), len(with))
		p99Without = append(p99Without, rig.P99(without))
		p99With = append(p99With, rig.P99(with))
	}
	tier.Goal(t, "the p99 with the archiver", rig.Median(p99With), rig.Median(p99Without)*5/4)
}
