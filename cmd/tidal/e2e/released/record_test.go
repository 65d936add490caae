package released_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// releasedLease is a lease with rows in the recorded history table.
const releasedLease api.LeaseID = 7

// recordedFolder replaces the path of a test's folder in the text of a record.
const recordedFolder = "/RECORDED_FOLDER"

// killedBySignal is the exit code that package os reports for a process that was killed.
const killedBySignal = -1

var record = flag.String("record", "", "write what this release leaves on disks into testdata/released of cmd/tidal")

// releasedStatus is a cluster's last status, recorded for later releases to compare.
type releasedStatus struct {
	Answers map[string]json.RawMessage `json:"answers"` // by path
	Ranges  map[string]json.RawMessage `json:"ranges"`  // answers of etcd's gateway without their headers, by request
	Again   map[string]string          `json:"again"`   // ETags of writes by path, with the path as Idempotency-Key and value
	Removed []string                   `json:"removed"` // former members, whose directories are in the archive too
	Zones   map[string]string          `json:"zones"`   // of the members
}

// This test records a release's data with `-record VERSION`. TIDAL_BIN selects the binary of that release. Without the
// flag it records into a temporary directory, which proves that the recorder works.
func TestReleasedDataIsRecorded(t *testing.T) {
	into := filepath.Join("..", "..", "testdata", "released", *record)
	if *record == "" {
		tier.SkipBelow(t, tier.Soak)
		into = t.TempDir()
	}
	t.Run("cluster", func(t *testing.T) { recordCluster(t, into) })
	t.Run("operator", func(t *testing.T) { operatorsFiles(t, into) })
	t.Run("automatic", func(t *testing.T) { recordAutomatic(t, into) })
	t.Run("wildcard", func(t *testing.T) { recordWildcard(t, into) })
	t.Run("recipes", func(t *testing.T) { recordRecipes(t, into) })
	t.Run("archive", func(t *testing.T) {
		recordArchive(t, into)
		checkArchive(t, filepath.Join(into, "archive.zip"))
	})

	// Each of these records is opened at once, because a faulty one could never be written again.
	for _, part := range []struct {
		file   string
		record func(t *testing.T, path string)
		check  func(t *testing.T, path string)
	}{
		{"delivery-finished.zip", recordFinishedDelivery, checkFinishedDelivery},
		{"delivery-paused.zip", recordPausedDelivery, checkUnfinishedDelivery},
		{"delivery-killed.zip", recordKilledDelivery, checkUnfinishedDelivery},
		{"signed-delivery-finished.zip", recordFinishedSignedDelivery, checkFinishedSignedDelivery},
		{"signed-delivery-paused.zip", recordPausedSignedDelivery, checkPausedSignedDelivery},
		{"trial.zip", recordTrial, checkTrial},
		{"closed-tables.zip", recordClosedTables, checkClosedTables},
	} {
		path := filepath.Join(into, part.file)
		t.Run(part.file, func(t *testing.T) { part.record(t, path) })
		t.Run("open "+part.file, func(t *testing.T) { part.check(t, path) })
	}
}

// forEachRecord runs a parallel subtest for each release whose record has a file of this name.
func forEachRecord(t *testing.T, name string, check func(t *testing.T, path string)) {
	t.Helper()
	paths, err := filepath.Glob("../../testdata/released/*/" + name)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no release has recorded %s: %v", name, err)
	}
	for _, path := range paths {
		t.Run(filepath.Base(filepath.Dir(path)), func(t *testing.T) {
			t.Parallel()
			check(t, path)
		})
	}
}

// recordCluster records backups, and the directories of three members and two removed nodes after a graceful stop, and
// again after a kill.
func recordCluster(t *testing.T, into string) {
	t.Helper()
	zones := []string{"east", "west", "north", "east", "west"}
	c := rig.NewCluster(t, rig.Options{Nodes: 5, Direct: true, Zones: zones})
	c.StartAll(t)
	left := &releasedStatus{Again: map[string]string{}, Zones: map[string]string{"n1": zones[0], "n2": zones[1], "n3": zones[2]}}
	removeTwo(t, c, left)
	useAll(t, c, left)
	useHistory(t, c)
	useSettings(t, c)
	recordBackups(t, c, into)
	left.ask(t, c)
	stopAll(t, c)
	pack(t, c, filepath.Join(into, "cluster-stopped.zip"), left)

	c.StartAll(t)
	writeKeyed(t, c, left, "/v1/tables/rows/rows/after", "/v1/tables/moved/rows/after")
	administer(t, c, "rows put kept key after", "tables limit kept --writes 7000")
	left.ask(t, c)
	killWithSideloaded(t, c, left)
	pack(t, c, filepath.Join(into, "cluster-killed.zip"), left)
	needsSideloaded(t, c, c.Nodes[:2])
}

// removeTwo removes n4 while it runs, so that its disk records the removal, and n5 while it is dead, so that only
// the cluster does. The balancer is then off, because later releases must find the replicas where they were.
func removeTwo(t *testing.T, c *rig.Cluster, left *releasedStatus) {
	t.Helper()
	c.Admin(t, 0, "tables create large")
	c.Admin(t, 0, "tables replicas large 5")
	c.Admin(t, 0, "rows put large small value")
	c.Admin(t, 0, "tables replicas large 3 --yes")
	c.Admin(t, 0, "node remove --yes n4 --timeout 2m")
	c.Nodes[3].ExitsCleanly(t)
	c.Nodes[4].Kill()
	c.AwaitDown(t, c.Nodes[4])
	c.Admin(t, 0, "node remove --yes n5 --dead --timeout 2m")
	c.Admin(t, 0, "cluster balance --wait --timeout 2m --repair-after 1h")
	c.Admin(t, 0, "cluster balance off")
	c.Nodes, left.Removed = c.Nodes[:3], []string{"n4", "n5"}
}

// killWithSideloaded kills n3, writes a row that is large enough to be sideloaded, and kills the others. Their logs
// keep the entry for n3.
func killWithSideloaded(t *testing.T, c *rig.Cluster, left *releasedStatus) {
	t.Helper()
	c.Nodes[2].Kill()
	rig.Eventually(t, time.Minute, func() error {
		a, err := c.Call(0, http.MethodPut, "/v1/tables/large/rows/sideloaded", strings.Repeat("sideloaded  ", 25_000), nil)
		if err == nil && a.Status/100 != 2 {
			err = errors.New(a.String())
		}
		return err
	})
	left.answer(t, c, "/v1/tables/large/rows")
	left.Answers["/v1/tables/large/rows?consistency=local"] = left.Answers["/v1/tables/large/rows"]
	for _, n := range c.Nodes {
		n.Kill()
	}
}

// needsSideloaded proves that the logs of stopped nodes refer to sideloaded entries: without the files, they do not start.
func needsSideloaded(t *testing.T, c *rig.Cluster, nodes []*rig.Node) {
	t.Helper()
	for _, n := range nodes {
		files, err := filepath.Glob(filepath.Join(c.Data(n.ID), "db", "*.entry"))
		if err != nil || len(files) == 0 {
			t.Fatalf("%s has no sideloaded entry: %v", n.ID, err)
		}
		for _, file := range files {
			if err = os.Remove(file); err != nil {
				t.Fatal(err)
			}
		}
		rig.Ends(t, n, 3, ".entry")
	}
}

// stopAll stops all nodes gracefully, at once.
func stopAll(t *testing.T, c *rig.Cluster) {
	t.Helper()
	var all sync.WaitGroup
	for _, n := range c.Nodes {
		all.Go(func() {
			if err := n.Stop(time.Minute); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// useAll makes the cluster store every kind of record.
func useAll(t *testing.T, c *rig.Cluster, left *releasedStatus) {
	t.Helper()
	ask := func(method, path, body string) {
		t.Helper()
		if a := c.Must(t, 0, method, path, body, nil); a.Status/100 != 2 {
			t.Fatalf("%s %s: %s", method, path, a)
		}
	}
	ask(http.MethodPut, "/v1/tables/rows", `{"replicas":3,"no_history":true}`)
	ask(http.MethodPut, "/v1/tables/again", `{"replicas":3,"no_history":true}`)
	for i := range 60 {
		ask(http.MethodPut, fmt.Sprintf("/v1/tables/rows/rows/k%02d", i), strings.Repeat("value ", i))
		ask(http.MethodPut, fmt.Sprintf("/v1/tables/again/rows/old%02d", i), "of the table before")
	}
	for i := range 20 {
		ask(http.MethodDelete, fmt.Sprintf("/v1/tables/rows/rows/k%02d", 3*i), "")
	}
	ask(http.MethodPut, "/v1/tables/rows/rows/%E2%82%AC%2F%00", "\x00\xff")
	ask(http.MethodPost, "/v1/tables/rows/rows", `{"key":"b1","value":"one"}`+"\n"+`{"key":"b2","value_base64":"AP8="}`+"\n"+`{"key":"k01","delete":true}`)
	ask(http.MethodDelete, "/v1/tables/again", "")
	ask(http.MethodPut, "/v1/tables/again", `{"replicas":3,"no_history":true}`)
	ask(http.MethodPut, "/v1/tables/again/rows/new", "of the table that came after")

	run := func(args ...string) {
		t.Helper()
		if code, out := c.Tidal(t, args...); code != 0 {
			t.Fatalf("tidal %s: exit %d\n%s", strings.Join(args, " "), code, out)
		}
	}
	run("certs", "issue", "client", "gone=reader", "--dir", c.Certs())
	run(c.AsAdmin("certs", "revoke", filepath.Join(c.Certs(), "clients", "gone", "tls.crt"), "--reason", "lost")...)
	run(c.AsAdmin("roll", "--yes", "--settle", "0s")...)

	ask(http.MethodPut, "/v1/tables/moved", `{"replicas":2,"no_history":true}`) // which no roll would allow
	writeKeyed(t, c, left, "/v1/tables/rows/rows/once", "/v1/tables/moved/rows/once")
	on := map[string]bool{}
	for _, r := range c.Table(t, 0, "moved").Replicas {
		on[r.Node] = true
	}
	from, to := "", ""
	for _, n := range c.Nodes {
		if on[n.ID] {
			from = n.ID
		} else {
			to = n.ID
		}
	}
	run(c.AsAdmin("tables", "move", "moved", "--from", from, "--to", to)...)
	c.Healthy(t, time.Minute)
}

// useHistory stores grants, and the history table etcd. That has rows from before its history, compacted and kept
// revisions, a row with a TTL, and a lease.
func useHistory(t *testing.T, c *rig.Cluster) {
	t.Helper()
	for _, line := range []string{
		"tables create etcd --no-history", "rows put etcd kept before", "rows put etcd replaced before", "rows put etcd deleted before",
		"tables history etcd manual", "rows put etcd counted 1", "rows put etcd counted 2", "rows put etcd counted 3",
	} {
		c.Admin(t, 0, line)
	}
	callGateway(t, c, "kv/compaction", fmt.Sprintf(`{"revision":%d}`, etcdRevision(t, c)-1))
	callGateway(t, c, "lease/grant", fmt.Sprintf(`{"ID":%d,"TTL":86400}`, releasedLease))
	for _, line := range []string{
		"rows put etcd replaced after", "rows remove etcd deleted", "rows put etcd large " + strings.Repeat("apart", 100),
		"rows put etcd expiring value --ttl 48h", "rows put etcd leased value --lease " + releasedLease.String(),
		"access grant billing=writer --table etcd --etcd", "access grant billing=reader --table rows",
		"access revoke shut-out --all --force",
	} {
		c.Admin(t, 0, line)
	}
}

// useSettings stores limits, preferred zones, their defaults and that of access, a read-only table, the revision of a
// dropped one, and history that is kept beyond a compaction. That ages by the table's clock, which stands in a record.
func useSettings(t *testing.T, c *rig.Cluster) {
	t.Helper()
	administer(t, c,
		"tables history etcd --keep 0 --yes", "tables history --default --keep 7d",
		"tables limit --default --size 2GiB --writes 8000 --reads 9000", "cluster prefer --zone east --zone west", "access default none --yes",
		"access grant archive=reader --table *",
		"tables create kept --history manual", "tables history kept --keep 30d", "tables prefer kept --zone west --zone north",
		"tables limit kept --size 1GiB --writes 5000 --reads 6000 --txn-ops 256 --request-size 2MiB",
		"rows put kept key first", "rows put kept deleted value", "rows put kept key second", "rows remove kept deleted", "tables compact kept --yes",
		"tables create frozen --no-history", "rows put frozen key value", "tables read-only frozen on",
		"tables create former --history manual", "rows put former key value", "tables remove former --yes",
	)
}

// administer runs commands that must succeed.
func administer(t *testing.T, c *rig.Cluster, lines ...string) {
	t.Helper()
	for _, line := range lines {
		c.Admin(t, 0, line)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// replaceInFile edits a text file, which keeps its mode.
func replaceInFile(t *testing.T, path string, replacer *strings.Replacer) {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	must(t, os.WriteFile(path, []byte(replacer.Replace(string(text))), 0o600))
}

func writeJSON(t *testing.T, path string, value any) {
	t.Helper()
	text, err := json.MarshalIndent(value, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	if err = os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

func readJSON(t *testing.T, path string, value any) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err = json.Unmarshal(text, value); err != nil {
		t.Fatal(err)
	}
}

func callGateway(t *testing.T, c *rig.Cluster, path, body string) {
	t.Helper()
	a := c.Must(t, 0, http.MethodPost, "/v3/"+path, body, nil)
	if a.Status != http.StatusOK {
		t.Fatalf("POST /v3/%s: %s", path, a)
	}
}

func etcdRevision(t *testing.T, c *rig.Cluster) uint64 {
	t.Helper()
	version, err := c.ClientOf(t, c.Nodes...).CurrentVersion(t.Context(), "etcd")
	if err != nil {
		t.Fatal(err)
	}
	return version.Index
}

// askRevisions records the table etcd at each revision, back to the refusal of the first that is compacted.
func (l *releasedStatus) askRevisions(t *testing.T, c *rig.Cluster) {
	t.Helper()
	l.Ranges = map[string]json.RawMessage{}
	for revision := etcdRevision(t, c); ; revision-- {
		request := fmt.Sprintf(`{"key":"AA==","range_end":"AA==","revision":%d}`, revision)
		a := c.Must(t, 0, http.MethodPost, "/v3/kv/range", request, nil)
		var fields map[string]json.RawMessage
		if err := json.Unmarshal(a.Body, &fields); err != nil {
			t.Fatalf("%v: %s", err, a)
		}
		delete(fields, "header") // it names the node and the term
		text, err := json.Marshal(fields)
		if err != nil {
			t.Fatal(err)
		}
		l.Ranges[request] = text
		if strings.Contains(a.String(), "has been compacted") {
			return
		}
		if a.Status != http.StatusOK {
			t.Fatalf("range %s: %s", request, a)
		}
	}
}

// writeKeyed writes rows with idempotency keys.
func writeKeyed(t *testing.T, c *rig.Cluster, left *releasedStatus, paths ...string) {
	t.Helper()
	for _, path := range paths {
		a := c.Must(t, 1, http.MethodPut, path, path, map[string]string{"Idempotency-Key": path})
		if a.Status/100 != 2 {
			t.Fatalf("PUT %s: %s", path, a)
		}
		left.Again[path] = a.Header.Get("ETag")
	}
}

// ask records the answers that later releases must reproduce.
func (l *releasedStatus) ask(t *testing.T, c *rig.Cluster) {
	t.Helper()
	l.Answers = map[string]json.RawMessage{}
	for _, path := range []string{
		"/v1/tables", "/v1/tables/rows/rows", "/v1/tables/moved/rows", "/v1/tables/again/rows", "/v1/tables/large/rows",
		"/v1/rolls", "/v1/rolls/1", "/v1/certs/revoked", "/v1/certs/rotation", "/v1/cluster/level",
		"/v1/tables/etcd/rows", "/v1/tables/etcd/leases", "/v1/tables/etcd/leases/" + releasedLease.String(), "/v1/access",
		"/v1/cluster/defaults", "/v1/cluster/revisions", "/v1/tables/frozen/rows", "/v1/tables/kept/log",
	} {
		l.answer(t, c, path)
	}
	for _, revision := range logOf(t, c, "kept") {
		l.answer(t, c, "/v1/tables/kept/moment?time="+revision.Time.UTC().Format(time.RFC3339Nano))
		l.answer(t, c, "/v1/tables/kept/rows?at="+revision.Version.String())
	}
	l.askRevisions(t, c)
	l.Answers["/v1/cluster/balance"] = json.RawMessage(`{"enabled":false,"repair_after":"1h0m0s",` +
		`"nodes":[{"node":"n1","zone":"east"},{"node":"n2","zone":"west"},{"node":"n3","zone":"north"}]}`)
}

func (l *releasedStatus) answer(t *testing.T, c *rig.Cluster, path string) {
	t.Helper()
	a := c.Must(t, 0, http.MethodGet, path, "", nil)
	if a.Status != http.StatusOK {
		t.Fatalf("GET %s: %s", path, a)
	}
	l.Answers[path] = a.Body
}

// pack writes the nodes' directories into an archive of the release's record, without the
// files that hold nothing.
func pack(t *testing.T, c *rig.Cluster, path string, left *releasedStatus) {
	t.Helper()
	dir := t.TempDir()
	writeJSON(t, filepath.Join(dir, "left.json"), left)
	ids := slices.Clone(left.Removed)
	for _, n := range c.Nodes {
		ids = append(ids, n.ID)
	}
	for _, id := range ids {
		if err := os.CopyFS(filepath.Join(dir, id), os.DirFS(c.Data(id))); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(filepath.Join(dir, id, "BALLAST")); err != nil {
			t.Fatal(err)
		}
	}
	writeArchive(t, path, dir)
}

// removeNodeSetup removes the files of stopped nodes that belong to this run: configurations, logs and ballast.
func removeNodeSetup(t *testing.T, c *rig.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		for _, path := range []string{n.Config, n.LogFile, filepath.Join(c.Data(n.ID), "BALLAST")} {
			must(t, os.Remove(path))
		}
	}
}

// operatorsConfig defines generic clusters, whose nodes are files, and one tidal cluster.
const operatorsConfig = `# What an operator has written stays as it is.
version = 1
current = "prod"

[clusters.prod]
endpoints = ["https://node-a.example.com:8433", "https://node-b.example.com:8433"]
ca = "certs/bundle.crt"
cert = "certs/clients/admin/tls.crt"
key = "certs/clients/admin/tls.key"

[clusters.prod.roll]
max_unavailable = 1
settle = "30s"

[clusters.paused]
kind = "generic"
quorum = 1
ready = ["test", "-f", "{dir}/run"]
incarnation = ["cat", "{dir}/run"]
drain = "echo drain {node} >> log"
restart = "echo more >> {dir}/run"
nodes = { a = { dir = "paused-a" }, b = { dir = "paused-b" } }

[clusters.planned]
kind = "generic"
quorum = 1
ready = ["test", "-f", "{dir}/run"]
incarnation = ["cat", "{dir}/run"]
restart = "echo more >> {dir}/run"
nodes = { a = { dir = "planned-a" }, b = { dir = "planned-b" } }
`

// operatorsFiles writes the record of the files that commands leave with an operator:
// contexts, a saved plan, journals of rolls, and certificates whose authority is being
// rotated.
func operatorsFiles(t *testing.T, into string) {
	t.Helper()
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(rig.Binary(t), args...)
		cmd.Dir, cmd.Env = dir, append(harness.Environment(), "TIDAL_CONFIG="+filepath.Join(dir, "config.toml"))
		return cmd
	}
	run := func(want int, args ...string) {
		t.Helper()
		cmd := command(args...)
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil || cmd.ProcessState.ExitCode() != want {
			t.Fatalf("tidal %s: %v, want exit %d\n%s", strings.Join(args, " "), err, want, out)
		}
	}
	write("config.toml", operatorsConfig)
	for _, node := range []string{"paused-a", "paused-b", "planned-a", "planned-b"} {
		write(node+"/run", node+"\n")
	}
	run(8, "roll", "--cluster", "paused", "--yes", "--settle", "0s", "--pause-after", "1")
	run(0, "roll", "--cluster", "planned", "--yes", "--settle", "0s")
	run(0, "roll", "--dry-run", "--cluster", "planned", "--settle", "0s", "--out", "plan.json")

	t.Cleanup(func() { run(0, "dev", "stop", "--dir", "dev") })
	run(0, "dev", "--dir", "dev", "--nodes", "1", "--detach")
	endsAt(t, command("certs", "rotate", "--cluster", "dev", "--dir", "dev/certs", "--soak", "1h"), "soak: waiting")
	run(0, "dev", "stop", "--dir", "dev")
	for _, name := range []string{"dev/logs", "dev/nodes"} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	contexts, err := os.ReadFile(filepath.Join(dir, "config.toml"))
	if err != nil {
		t.Fatal(err)
	}
	write("config.toml", strings.ReplaceAll(string(contexts), dir+"/", "")) // keep the paths valid after unpacking
	writeArchive(t, filepath.Join(into, "operator.zip"), dir)
}

// endsAt runs a command, and interrupts it once it prints a text.
func endsAt(t *testing.T, cmd *exec.Cmd, says string) {
	t.Helper()
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err = cmd.Start(); err != nil {
		t.Fatal(err)
	}
	said := false
	for lines := bufio.NewScanner(stderr); lines.Scan(); {
		if !said && strings.HasPrefix(lines.Text(), says) {
			said = true
			if err = cmd.Process.Signal(os.Interrupt); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err = cmd.Wait(); !said {
		t.Fatalf("%v ended without %q: %v", cmd.Args, says, err)
	}
}
