package process_test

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
	"tidal/node/backup"
	"tidal/node/client"
)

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
	began, wait := time.Now(), startDecoding(t, cmd, result)
	for {
		peak, exited := harness.Memory(cmd.Process.Pid, harness.PeakResident)
		if exited != nil {
			break
		}
		cost.peak = peak
		pause(10 * time.Millisecond)
	}
	wait()
	return commandCost{time.Since(began), cost.peak >> 20}
}

// This test backs a large table up under writers, restores it on empty disks, and
// measures the writers' latency and the commands' time and memory.
func TestBackupScaleMeasuresLargeTableUnderWriters(t *testing.T) {
	count := runs(t, "BACKUP_ROWS", 0)
	c := newCluster(t, clusterOptions{direct: true})
	c.startAll(t)
	tables, cl := c.createTables(t, 2), c.clientOf(t, c.nodes...)
	large, tenth := tables[0], tables[1]
	loaded := loadSmallRows(t, cl, large, count)
	loadSmallRows(t, cl, tenth, count/10)
	run := func(result any, verb, file string, flags ...string) commandCost {
		args := append([]string{"backup", verb, filepath.Join(c.dir, file), "-o", "json"}, flags...)
		return costOf(t, c.command(t, c.asAdmin(args...)...), result)
	}
	resident := func() (mib []int) {
		for _, n := range c.nodes {
			mib = append(mib, residentBytes(t, n.process.PID())>>20)
		}
		return mib
	}
	const warmUp, baseline = 3 * time.Second, 8 * time.Second
	stop := startLedger(t.Context(), cl, large, churnRows(count))
	pause(warmUp + baseline)
	var contents backup.Contents
	nodesBefore, began := resident(), time.Now()
	create := run(&contents, "create", "large.gz", "--table", large)
	writes := stop()
	t.Logf("nodes: %v MiB resident before the backup, %v after; it read %s", nodesBefore, resident(), contents.Tables[0].Node)
	unlimited := run(nil, "create", "unlimited.gz", "--table", large, "--rate", "1TiB")
	createTenth := run(nil, "create", "tenth.gz", "--table", tenth)

	c.destroyDisks(t, c.nodes...)
	c.startAll(t)
	restore, restoreTenth := run(nil, "restore", "large.gz"), run(nil, "restore", "tenth.gz")
	expectMoment(t, scanTable(t, cl, large, client.ScanOptions{}), loaded, writes, contents.Tables[0].Position)

	t.Logf("tidal backup create, default rate:   %s, file of %.1f MiB", create, float64(contents.Size)/(1<<20))
	t.Logf("tidal backup create, unlimited rate: %s", unlimited)
	t.Logf("tidal backup restore, three nodes:   %s", restore)
	t.Logf("a tenth of the rows: create %s; restore %s", createTenth, restoreTenth)
	if 2*create.peak > 3*createTenth.peak || 2*restore.peak > 3*restoreTenth.peak {
		t.Error("ten times the rows take more than 1.5 times the memory")
	}
	before, during := latenciesFrom(writes, began.Add(-baseline), baseline), latenciesFrom(writes, began, create.took)
	t.Logf("writers' p99: %s before (%d writes), %s during the backup (%d writes)", p99(before), len(before), p99(during), len(during))
	if len(during) == 0 || p99(during) >= 2*p99(before) {
		t.Error("the backup doubled the writers' p99")
	}
}

func latenciesFrom(writes []ledgerEntry, from time.Time, span time.Duration) (all []time.Duration) {
	for _, w := range writes {
		if w.began.After(from) && w.began.Before(from.Add(span)) {
			all = append(all, w.took)
		}
	}
	return all
}

// This test measures etcd's snapshots of the same rows, on one idle member.
func TestBackupScaleMeasuresEtcdForComparison(t *testing.T) {
	count := runs(t, "BACKUP_ROWS", 0)
	need(t, "etcd", "etcdctl")
	dir, ports := t.TempDir(), freePorts(t, 3)
	clients, peers, file := "http://"+ports[0], "http://"+ports[1], filepath.Join(dir, "snapshot.db")
	gateway := "http://" + ports[2]
	member := harness.EtcdMember{Name: "a", Data: filepath.Join(dir, "data"), ClientURL: clients, HTTPURL: gateway, PeerURL: peers}
	launchForeign(t, "etcd", append(member.Args(), "--max-txn-ops", "1000")...)
	eventually(t, time.Minute, func() error { return putSmallRowsInEtcd(gateway, 0, 1) })
	var loaders errgroup.Group
	loaders.SetLimit(2)
	for from := 1; from < count; from += 1000 {
		loaders.Go(func() error { return putSmallRowsInEtcd(gateway, from, min(from+1000, count)) })
	}
	if err := loaders.Wait(); err != nil {
		t.Fatal(err)
	}
	save := costOf(t, exec.Command("etcdctl", "--endpoints", clients, "snapshot", "save", file), nil)
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	version, _ := exec.Command("etcd", "--version").Output()
	t.Logf("%s", bytes.Split(version, []byte("\n"))[0])
	t.Logf("etcdctl snapshot save:               %s, file of %.1f MiB", save, float64(info.Size())/(1<<20))
	restorer := "etcdutl" // later releases moved the command there
	if _, err := exec.LookPath(restorer); err != nil {
		restorer = "etcdctl"
	}
	restore := costOf(t, exec.Command(restorer, "snapshot", "restore", file, "--data-dir", filepath.Join(dir, "restored")), nil)
	t.Logf("%s snapshot restore, one disk:  %s", restorer, restore)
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
