package backup_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

// visibleRow is all that a client can see of a row.
type visibleRow struct {
	Key  string
	Size int
	Hash [sha256.Size]byte
	TTL  int64 // It is that of the row's lease, in seconds.
	Head api.RowHead
}

// visibleTable is all that a client can see of a table, except for the versions, which contain the table's id.
type visibleTable struct {
	Rows     []visibleRow
	Leases   []api.LeaseTerm
	History  api.History
	Limits   api.TableLimits
	InForce  api.TableLimits
	ReadOnly bool
}

// fidelity removes from a table what a way of copying is documented not to keep.
type fidelity func(visibleTable) visibleTable

func everything(table visibleTable) visibleTable { return table }

// withoutUnusedLeases suits the archive. It follows the revisions, and a lease without rows takes none.
func withoutUnusedLeases(table visibleTable) visibleTable {
	table.Leases = slices.DeleteFunc(slices.Clone(table.Leases), func(lease api.LeaseTerm) bool {
		return !slices.ContainsFunc(table.Rows, func(row visibleRow) bool { return row.Head.Lease == lease.ID })
	})
	return table
}

func withoutSettings(table visibleTable) visibleTable {
	return visibleTable{Rows: table.Rows, Leases: table.Leases}
}

func withoutRevisions(table visibleTable) visibleTable {
	rows := slices.Clone(table.Rows)
	for i := range rows {
		rows[i].Head = api.RowHead{Lease: rows[i].Head.Lease}
	}
	return visibleTable{Rows: rows, Leases: table.Leases}
}

func onlyValuesAndTTLs(table visibleTable) visibleTable {
	rows := slices.Clone(table.Rows)
	for i := range rows {
		rows[i].Head = api.RowHead{}
	}
	return visibleTable{Rows: rows}
}

func onlyValues(table visibleTable) visibleTable {
	table = onlyValuesAndTTLs(table)
	for i := range table.Rows {
		table.Rows[i].TTL = 0
	}
	return table
}

// copySite has a cluster with the drawn tables bulk and app, and a cluster for their copies.
type copySite struct {
	t              *testing.T
	random         *rand.Rand
	source, target *rig.Cluster
	from, to       *client.Client
	copies         int
}

func TestCopiesOfDrawnTablesEqualTheirSources(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()

	for seed := range tier.Seeds(t, 1, 5, 50) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			target := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})

			// A test has one folder for a cluster, so the second cluster needs a test of its own.
			t.Run("source", func(t *testing.T) {
				t.Parallel()
				s := newCopySite(t, seed, target)

				s.copyThroughBackups()
				s.copyThroughArchive()
				s.copyThroughLists()
				s.copyThroughHTTP()
				s.copyThroughEtcd() // It makes the source read-only, so it comes last.
			})
		})
	}
}

func newCopySite(t *testing.T, seed uint64, target *rig.Cluster) *copySite {
	t.Helper()
	s := &copySite{t: t, random: rand.New(rand.NewPCG(seed, 0)), target: target}
	s.source = rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	s.source.StartAll(t)
	s.target.StartAll(t)
	s.from = s.source.ClientOf(t, s.source.Nodes...)
	s.to = s.target.ClientOf(t, s.target.Nodes...)

	s.source.Admin(t, 0, "tables create bulk --no-history")
	s.source.Admin(t, 0, "tables create app "+s.oneOf("", "--history 24h", "--history manual"))
	s.source.Admin(t, 0, "tables history app --yes --keep "+s.oneOf("default", "0", "48h"))
	s.source.Admin(t, 0, "tables limit bulk --size "+s.oneOf("default", "1GiB"))
	s.writeRows()
	s.writeLargestRows()
	return s
}

func (s *copySite) oneOf(choices ...string) string { return choices[s.random.IntN(len(choices))] }

// drawText joins pieces that formats like to mistake for something else.
func (s *copySite) drawText(binary bool) string {
	var text strings.Builder
	for range s.random.IntN(4) {
		text.WriteString(s.oneOf("a", "/", " ", "\n", "\r\n", "\t", "\x00", "\x1b[2J", "\x7f", `"`, `\`, `\u0041`, "%2F", "..", "}", `"rows":[`,
			"null", "1.50", "é", "\u009b", "\u202e", "\u2028", "\ufeff", "\ufffd", "\U0001f30a", "<&>"))
		if binary {
			text.WriteString(s.oneOf("", "\xff", "\xc3", "\xed\xa0\x80"))
		}
	}
	return text.String()
}

func (s *copySite) put(table string, operation api.Operation) {
	s.t.Helper()
	var err error
	if table == "bulk" {
		_, err = s.from.Batch(s.t.Context(), table, []api.Change{{Key: operation.Key, Value: operation.Value, Delete: operation.Delete}}, client.BatchOptions{})
	} else {
		_, err = s.from.Txn(s.t.Context(), table, api.Txn{Then: []api.Operation{operation}}, client.BatchOptions{})
	}
	succeed(s.t, err)
}

// writeRows puts, overwrites and deletes rows of both tables.
func (s *copySite) writeRows() {
	s.t.Helper()
	var leases []api.LeaseID
	for range 3 { // The last one stays without rows.
		lease, err := s.from.GrantLease(s.t.Context(), "app", time.Duration(1+s.random.IntN(100))*time.Hour)
		succeed(s.t, err)
		leases = append(leases, lease.ID)
	}

	for _, table := range []string{"bulk", "app"} {
		for range 80 {
			key := s.oneOf("k", "\x00", "\ufeff") + s.drawText(table == "app" && s.random.IntN(3) == 0)
			operation := api.Operation{Key: key, Value: []byte(s.drawText(s.random.IntN(3) == 0))}
			switch kind := s.random.IntN(8); {
			case kind == 0:
				operation = api.Operation{Key: key, Delete: true}
			case kind == 1 && table == "app":
				operation.TTL = time.Duration(3600+s.random.IntN(100_000)) * time.Second
			case kind == 2 && table == "app":
				operation.Lease = leases[s.random.IntN(2)]
			}
			s.put(table, operation)
		}
	}
}

// writeLargestRows writes rows near the limits, of a byte that JSON needs six bytes for.
func (s *copySite) writeLargestRows() {
	s.t.Helper()
	escaped := func(size int) []byte { return bytes.Repeat([]byte{1}, size) }

	s.put("bulk", api.Operation{Key: "\U0010ffff" + string(escaped(api.MaxKey-4)), Value: escaped(api.MaxValue)})
	s.put("app", api.Operation{Key: "y" + string(escaped(api.MaxHistoryKey-1)), Value: escaped(api.MaxValue)})
	s.put("app", api.Operation{Key: "z", Value: escaped(api.MaxHistoryValue - 4096), TTL: time.Hour})
	s.put("app", api.Operation{Key: "zz", Value: escaped(api.MaxHistoryValue - 4096)})
}

func (s *copySite) look(cl *client.Client, name string) visibleTable {
	s.t.Helper()
	settings, err := cl.Table(s.t.Context(), name)
	succeed(s.t, err)
	export, err := cl.ExportWith(s.t.Context(), cl.Endpoints()[0], name, client.ExportOptions{Revisions: true})
	succeed(s.t, err)
	defer export.Close()

	table := visibleTable{Leases: export.Terms, History: settings.History, Limits: settings.Limits, InForce: settings.InForce, ReadOnly: settings.ReadOnly}
	lifetimes := map[api.LeaseID]int64{}
	for _, lease := range export.Terms {
		lifetimes[lease.ID] = lease.TTL
	}

	for change, err := range export.Rows {
		succeed(s.t, err)
		row := visibleRow{Key: change.Key, Size: len(change.Value), Hash: sha256.Sum256(change.Value)}
		if change.Head != nil {
			row.Head = *change.Head
			row.TTL = lifetimes[change.Head.Lease]
		}
		table.Rows = append(table.Rows, row)
	}
	return table
}

func (s *copySite) expectEqual(way, original, copied string, keeps fidelity) {
	s.t.Helper()
	want := keeps(s.look(s.from, original))
	if len(want.Rows) == 0 {
		s.t.Fatalf("table %s is empty", original)
	}
	if difference := cmp.Diff(want, keeps(s.look(s.to, copied))); difference != "" {
		s.t.Errorf("%s: the copy of table %s differs:\n%.3000s", way, original, difference)
	}
}

func (s *copySite) newName() string {
	s.copies++
	return fmt.Sprint("copy-", s.copies)
}

// newTable creates a table in the target with the default settings.
func (s *copySite) newTable() string {
	s.t.Helper()
	name := s.newName()
	s.target.Admin(s.t, 0, "tables create "+name)
	return name
}

func (s *copySite) fileWith(content []byte) string {
	s.t.Helper()
	file := filepath.Join(s.t.TempDir(), "rows")
	succeed(s.t, os.WriteFile(file, content, 0o600))
	return file
}

func (s *copySite) expectRestoredAndDrop(way string, keeps fidelity) {
	s.t.Helper()
	for _, table := range []string{"bulk", "app"} {
		s.expectEqual(way, table, table, keeps)
		s.target.Admin(s.t, 0, "tables remove --yes "+table)
	}
}

func (s *copySite) copyThroughBackups() {
	full := filepath.Join(s.t.TempDir(), "full.gz")
	later := filepath.Join(s.t.TempDir(), "later.gz")

	s.source.Admin(s.t, 0, "backup create "+full)
	s.target.Admin(s.t, 0, "backup restore "+full)
	s.expectRestoredAndDrop("a backup", everything)

	for _, table := range []string{"bulk", "app"} {
		renamed := s.newName()
		s.target.Admin(s.t, 0, fmt.Sprintf("backup restore %s --table %s --as %s", full, table, renamed))
		s.expectEqual("a restore under another name", table, renamed, withoutSettings)
	}

	madeBeforehand := s.newTable()
	s.target.Admin(s.t, 0, fmt.Sprintf("backup restore %s --table bulk --as %s", full, madeBeforehand))
	s.expectEqual("a restore into a new table", "bulk", madeBeforehand, onlyValuesAndTTLs)

	s.writeRows()
	s.source.Admin(s.t, 0, "backup create "+later+" --since "+full)
	s.target.Admin(s.t, 0, "backup restore "+full+" "+later)
	s.expectRestoredAndDrop("a chain of backups", everything)
}

func (s *copySite) copyThroughArchive() {
	site := newArchiveSite(s.t, s.source)
	running := site.startArchiver(s.t, "--every=300ms")
	s.writeRows()
	running.stop(s.t)

	expectCode(s.t, 0, site.command(s.t, s.target.AsAdmin("restore", site.location, "--identity", site.key)...))
	s.expectRestoredAndDrop("the archive", withoutUnusedLeases)
}

func (s *copySite) copyThroughLists() {
	for _, table := range []string{"bulk", "app"} {
		for _, format := range []string{"ndjson", "json"} {
			list, err := s.source.Command(s.t, s.source.AsAdmin("rows", "list", table, "-o", format)...).Output()
			succeed(s.t, err)

			fromFile := s.newTable()
			s.target.Admin(s.t, 0, "rows load "+fromFile+" "+s.fileWith(list))
			s.expectEqual("a file of "+format, table, fromFile, onlyValuesAndTTLs)

			fromPipe := s.newTable()
			load := s.target.Command(s.t, s.target.AsAdmin("rows", "load", fromPipe, "-")...)
			load.Stdin = bytes.NewReader(list)
			expectCode(s.t, 0, load)
			s.expectEqual("a pipe of "+format, table, fromPipe, onlyValuesAndTTLs)
		}
	}
}

func (s *copySite) ask(c *rig.Cluster, method, path string, body []byte, header map[string]string) []byte {
	s.t.Helper()
	answer := c.Must(s.t, 0, method, "/v1/tables/"+path, string(body), header)
	if answer.Status != http.StatusOK {
		s.t.Fatalf("%s %s: %.500s", method, path, answer)
	}
	return answer.Body
}

// copyThroughHTTP needs one page only, because the largest row of the table bulk is its last.
func (s *copySite) copyThroughHTTP() {
	page := s.ask(s.source, http.MethodGet, "bulk/rows", nil, nil)
	loaded := s.newTable()
	s.target.Admin(s.t, 0, "rows load "+loaded+" "+s.fileWith(page))
	s.expectEqual("a page of a scan", "bulk", loaded, onlyValuesAndTTLs)

	lines := s.ask(s.source, http.MethodGet, "bulk/rows", nil, map[string]string{"Accept": "application/x-ndjson"})
	for _, route := range []string{"/rows", "/import"} {
		written := s.newTable()
		s.ask(s.target, http.MethodPost, written+route, lines, nil)
		s.expectEqual("scanned rows to "+route, "bulk", written, onlyValuesAndTTLs)
	}
}

func (s *copySite) copyThroughEtcd() {
	ports := rig.FreePorts(s.t, 2)
	member := serverconfig.Etcd{Name: "a", Data: s.t.TempDir(), ClientURL: "http://" + ports[0], PeerURL: "http://" + ports[1]}
	etcdctl := rig.Install(s.t, "etcdctl")
	rig.LaunchForeign(s.t, rig.Install(s.t, "etcd"), member.Args()...)
	rig.Eventually(s.t, time.Minute, func() error { return rig.Run(etcdctl, "--endpoints", member.ClientURL, "get", "k") })

	imported := s.newName()
	s.source.Admin(s.t, 0, "etcd export --table app --yes --allow-lower-revision --to "+member.ClientURL)
	s.target.Admin(s.t, 0, "etcd import --table "+imported+" --yes --from "+member.ClientURL)
	s.expectEqual("etcd export and import", "app", imported, withoutRevisions)

	dump, err := exec.Command(etcdctl, "--endpoints", member.ClientURL, "get", "--prefix", "", "-w", "json").Output()
	succeed(s.t, err)
	loaded := s.newTable()
	s.target.Admin(s.t, 0, "rows load "+loaded+" "+s.fileWith(dump), "leases of")
	s.expectEqual("a dump of etcdctl", "app", loaded, onlyValues)
}
