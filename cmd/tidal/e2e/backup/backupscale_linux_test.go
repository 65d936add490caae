package backup_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/backup"
	"tidal/node/client"
)

const manyRows = 1_000_000

// commandCost is the time and memory of a command.
type commandCost struct {
	took time.Duration
	peak int // resident MiB
}

func (c commandCost) String() string {
	return fmt.Sprintf("%5.2f s, %3d MiB resident", c.took.Seconds(), c.peak)
}

// costOf runs a command. Its memory is sampled, because the peak in its resource usage
// starts at that of the parent.
func costOf(t *testing.T, cmd *exec.Cmd, result any) (cost commandCost) {
	t.Helper()
	began, wait := time.Now(), rig.StartDecoding(t, cmd, result)
	for {
		peak, exited := harness.Memory(cmd.Process.Pid, harness.PeakResident)
		if exited != nil {
			break
		}
		cost.peak = peak
		rig.Pause(10 * time.Millisecond)
	}
	wait()
	return commandCost{time.Since(began), cost.peak >> 20}
}

// This test backs a large table up under writers, restores it on empty disks, and
// measures the writers' latency and the commands' time and memory.
func TestBackupScaleMeasuresLargeTableUnderWriters(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	tables, cl := c.CreateTables(t, 2), c.ClientOf(t, c.Nodes...)
	large, tenth := tables[0], tables[1]
	loaded := loadSmallRows(t, cl, large, manyRows)
	loadSmallRows(t, cl, tenth, manyRows/10)
	run := func(result any, verb, file string, flags ...string) commandCost {
		args := append([]string{"backup", verb, filepath.Join(c.Dir, file), "-o", "json"}, flags...)
		return costOf(t, c.Command(t, c.AsAdmin(args...)...), result)
	}
	resident := func() (mib []int) {
		for _, n := range c.Nodes {
			mib = append(mib, rig.ResidentBytes(t, n.Process.PID())>>20)
		}
		return mib
	}
	const warmUp, baseline = 3 * time.Second, 8 * time.Second
	stop := rig.StartLedger(t.Context(), cl, large, churnRows(manyRows))
	rig.Pause(warmUp + baseline)
	var contents backup.Contents
	nodesBefore, began := resident(), time.Now()
	create := run(&contents, "create", "large.gz", "--table", large)
	writes := stop()
	t.Logf("nodes: %v MiB resident before the backup, %v after; it read %s", nodesBefore, resident(), contents.Tables[0].Node)
	unlimited := run(nil, "create", "unlimited.gz", "--table", large, "--rate", "1TiB")
	createTenth := run(nil, "create", "tenth.gz", "--table", tenth)

	c.DestroyDisks(t, c.Nodes...)
	c.StartAll(t)
	restore, restoreTenth := run(nil, "restore", "large.gz"), run(nil, "restore", "tenth.gz")
	expectMoment(t, rig.ScanTable(t, cl, large, client.ScanOptions{}), loaded, writes, contents.Tables[0].Position)

	t.Logf("tidal backup create, default rate:   %s, file of %.1f MiB", create, float64(contents.Size)/(1<<20))
	t.Logf("tidal backup create, unlimited rate: %s", unlimited)
	t.Logf("tidal backup restore, three nodes:   %s", restore)
	t.Logf("a tenth of the rows: create %s; restore %s", createTenth, restoreTenth)
	if 2*create.peak > 3*createTenth.peak || 2*restore.peak > 3*restoreTenth.peak {
		t.Error("ten times the rows take more than 1.5 times the memory")
	}
	before, during := latenciesFrom(writes, began.Add(-baseline), baseline), latenciesFrom(writes, began, create.took)
	t.Logf("writers' p99: %s before (%d writes), %s during the backup (%d writes)", rig.P99(before), len(before), rig.P99(during), len(during))
	if len(during) == 0 {
		t.Error("nothing was written during the backup")
	}
	tier.Goal(t, "the p99 during the backup", rig.P99(during), 2*rig.P99(before))
}

func latenciesFrom(writes []rig.LedgerEntry, from time.Time, span time.Duration) (all []time.Duration) {
	for _, w := range writes {
		if w.Began.After(from) && w.Began.Before(from.Add(span)) {
			all = append(all, w.Took)
		}
	}
	return all
}

// This test measures etcd's snapshots of the same rows, on one idle member.
func TestBackupScaleMeasuresEtcdForComparison(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	etcd := rig.Foreign(t, "etcd")
	dir, ports := t.TempDir(), rig.FreePorts(t, 3)
	clients, peers, file := "http://"+ports[0], "http://"+ports[1], filepath.Join(dir, "snapshot.db")
	gateway := "http://" + ports[2]
	member := serverconfig.Etcd{Name: "a", Data: filepath.Join(dir, "data"), ClientURL: clients, HTTPURL: gateway, PeerURL: peers}
	rig.LaunchForeign(t, etcd, append(member.Args(), "--max-txn-ops", "1000")...)
	rig.Eventually(t, time.Minute, func() error { return putSmallRowsInEtcd(gateway, 0, 1) })
	var loaders errgroup.Group
	loaders.SetLimit(2)
	for from := 1; from < manyRows; from += 1000 {
		loaders.Go(func() error { return putSmallRowsInEtcd(gateway, from, min(from+1000, manyRows)) })
	}
	if err := loaders.Wait(); err != nil {
		t.Fatal(err)
	}
	save := costOf(t, exec.Command(rig.Foreign(t, "etcdctl"), "--endpoints", clients, "snapshot", "save", file), nil)
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	version, _ := exec.Command(etcd, "--version").Output()
	t.Logf("%s", bytes.Split(version, []byte("\n"))[0])
	t.Logf("etcdctl snapshot save:               %s, file of %.1f MiB", save, float64(info.Size())/(1<<20))
	restore := costOf(t, exec.Command(rig.Foreign(t, "etcdutl"), "snapshot", "restore", file, "--data-dir", filepath.Join(dir, "restored")), nil)
	t.Logf("etcdutl snapshot restore, one disk:  %s", restore)
}

func putSmallRowsInEtcd(url string, from, to int) error {
	var puts []map[string]map[string][]byte
	for n := from; n < to; n++ {
		row := smallRow(n)
		puts = append(puts, map[string]map[string][]byte{"request_put": {"key": []byte(row.Key), "value": row.Value}})
	}
	body, err := json.Marshal(map[string]any{"success": puts})
	if err != nil {
		return err
	}
	res, err := http.Post(url+"/v3/kv/txn", "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if body, err = io.ReadAll(res.Body); res.StatusCode != http.StatusOK {
		return fmt.Errorf("etcd: %s: %s", res.Status, body)
	}
	return err
}
