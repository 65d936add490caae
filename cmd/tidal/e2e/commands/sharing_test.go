package commands_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestOperatorConfinesLimitsAndAuditsTenants(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewAutomatic(t, "24h")
	as := func(dir string, want int, line, words string) {
		t.Helper()
		if code, out := c.AsFolder(t, dir, line, c.Founders()...); code != want || !strings.Contains(out, words) {
			t.Fatalf("%s as %s: exit %d, want %d and %q\n%s", line, filepath.Base(dir), code, want, words, out)
		}
	}
	c.Admin(t, 0, "access default all --yes")
	old := c.EnrolWith(t, "old", "")
	c.Admin(t, 0, "access grant olld=reader --table t0", "client olld is unknown", "reach every table: old")
	c.Admin(t, 0, "access list", "no client of this name is known", "no grants: reaches every table")
	c.Admin(t, 0, "access default none", `by a grant on "*": old`)
	as(old, 0, "rows put t0 k v", "")
	as(c.EnrolWith(t, "late", ""), 5, "rows get t0 k", "tidal access grant late")

	c.Admin(t, 0, "tables create own --history 1h")
	tenant := filepath.Join(c.Dir, "tenant")
	c.MustRedeem(t, c.Token(t, "certs token client tenant=writer --table own"), 0, "role/writer/tenant", "certs", "enrol", "-", "--dir", tenant)
	as(tenant, 5, "rows get t0 k", "forbidden")
	c.Admin(t, 7, "certs token client tenant=reader --table own", "would take rights")
	c.Admin(t, 7, "access grant tenant=reader --table *", "would lose the role writer on table own")
	c.Admin(t, 0, "tables limit --default --size 64KiB")
	as(tenant, 0, "rows put own jobs/\x1b[2J/1 "+strings.Repeat("v", 70<<10), "")
	as(tenant, 1, "rows put own k v", "table own is at its size limit of 64 KiB")
	c.Admin(t, 0, "tables usage own --depth 2", `jobs/\x1b[2J/`, "70 KiB")
	c.Admin(t, 0, "clients --filter table=own", "tenant", "1 (table-full)")
	if _, out := c.AsFolder(t, tenant, "certs enrolled", c.Founders()...); strings.Contains(out, "late") || !strings.Contains(out, "tenant") {
		t.Errorf("the tenant sees these clients:\n%s", out)
	}
	rig.Eventually(t, rig.Patience, func() error {
		if out := c.Admin(t, 0, "status"); !strings.Contains(out, "stopped puts to table own") {
			return errors.New(out)
		}
		return nil
	})
	c.Admin(t, 0, "tables remove own --yes")
	c.Admin(t, 0, "events --table own", "client admin: DELETE /v1/tables/own", "table own dropped", "is at its size limit")
	c.Admin(t, 0, "events --kind forbidden --client late", "client late was denied GET")
}

func TestBundleOutlastsAFrozenNodeAndHoldsNoSecret(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true, LiveTLS: true})
	for _, n := range c.Nodes {
		n.Enter = []string{"env", "TIDAL_LOG_SLOW_REQUEST=1ms"}
	}
	c.StartAll(t)
	c.CreateTables(t, 1)
	c.Admin(t, 0, "certs auto on --dir "+c.Certs())
	token := c.Token(t, "certs token client app=writer")
	for i := range c.Nodes {
		c.Must(t, i, http.MethodPut, "/v1/tables/t0/rows/planted-key", strings.Repeat("planted-value", 50_000), nil)
	}
	c.Admin(t, 0, "clients --slow", "planted-key")
	frozen := c.Nodes[0]
	if err := frozen.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	defer frozen.Kill()
	file, begun := filepath.Join(c.Dir, "report.tar.gz"), time.Now()
	c.Admin(t, 10, "debug bundle "+file, "node n1")
	t.Logf("the bundle took %v", time.Since(begun).Round(time.Second))

	files := readBundle(t, file)
	for name, content := range files {
		if strings.HasSuffix(name, ".pprof") {
			content = openProfile(t, content)
		}
		for _, secret := range []string{"planted-key", "planted-value", token[len(token)-20:], "PRIVATE KEY"} {
			if bytes.Contains(content, []byte(secret)) {
				t.Errorf("%s has %q", name, secret)
			}
		}
	}
	for name, want := range map[string]string{
		"README.txt": "node n1: ", "nodes/n2/log.txt": "slow request", "nodes/n2/config.toml": `log.slow_request = "1ms"`,
		"nodes/n3/metrics.txt": "tidal_disk_sync_duration_seconds_count", "nodes/n3/cpu.pprof": "", "nodes/n3/heap.pprof": "",
	} {
		if content, found := files["tidal-bundle/"+name]; !found || !bytes.Contains(content, []byte(want)) {
			t.Errorf("%s lacks %q: %.300s", name, want, content)
		}
	}
	c.Admin(t, 7, "debug bundle "+file, "exists")
}

func readBundle(t *testing.T, path string) map[string][]byte {
	t.Helper()
	compressed, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	files, archive := map[string][]byte{}, tar.NewReader(bytes.NewReader(gunzip(t, compressed)))
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err == nil {
			files[h.Name], err = io.ReadAll(archive)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func gunzip(t *testing.T, compressed []byte) (plain []byte) {
	t.Helper()
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err == nil {
		plain, err = io.ReadAll(r)
	}
	if err != nil {
		t.Fatal(err)
	}
	return plain
}

// openProfile returns the uncompressed content of a profile. In the long tiers `go tool pprof` must open it; building
// that tool is too slow for every run.
func openProfile(t *testing.T, profile []byte) []byte {
	t.Helper()
	if !tier.Is(t, tier.Smoke) {
		path := filepath.Join(t.TempDir(), "profile")
		err := os.WriteFile(path, profile, 0o600)
		out, failed := exec.Command("go", "tool", "pprof", "-top", path).CombinedOutput()
		if err = errors.Join(err, failed); err != nil || !bytes.Contains(out, []byte("Showing nodes")) {
			t.Errorf("go tool pprof: %v\n%s", err, out)
		}
	}
	return gunzip(t, profile)
}
