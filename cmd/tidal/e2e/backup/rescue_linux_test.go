package backup_test

import (
	"os"
	"os/exec"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

// This test runs the backup commands with every form of pipe, and without a temporary directory.
func TestBackupCommandsWorkThroughPipes(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	d := newDrill(t)
	for _, step := range []struct{ line, want string }{
		{"tidal backup create /dev/stdout >full.gz 2>&1; gzip -t full.gz && tidal backup list /dev/stdin <full.gz", "orders"},
		{"mkfifo fifo; tidal backup verify fifo & tidal backup create fifo; wait $!", "fifo: ok"},
		{"tidal backup create >(cat >next.gz) --since <(cat full.gz); wait", "incremental backup"},
		{"tidal backup create /dev/fd/3 --since - <full.gz 3>third.gz; tidal backup verify full.gz third.gz", "third.gz: ok"},
		{"cat third.gz | tidal backup restore <(cat full.gz) - --as copy", "restored 1 table"},
		{"tidal backup restore - --exclude orders <full.gz", "restored 0 tables"},
		{"(cat full.gz; echo done) | tidal backup verify -", "after its end are ignored"},
		{"cat full.gz third.gz | tidal backup restore - || echo exit $?", "a second backup"},
		{"tidal backup verify - - <full.gz || echo exit $?", "exit 2"},
		{"tidal backup create gs://bucket/full.gz --no-encryption || echo exit $?", "s3://BUCKET/PREFIX"},
	} {
		d.expectText(d.script("export TMPDIR=absent; "+step.line), step.want)
	}
}

// This test backs up into a directory that cannot be synced, and recovers from one that cannot be written.
func TestBackupAndRecoveryWorkOnRestrictedDirectories(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	plain := ""
	if os.Geteuid() == 0 {
		plain = "setpriv --bounding-set=-dac_override,-dac_read_search --inh-caps=-dac_override,-dac_read_search"
		if exec.Command("sh", "-c", plain+" true").Run() != nil {
			t.Skip("root cannot give up its access to all files")
		}
	}
	d := newDrill(t)
	run := func(line string) string { return d.script(`tidal() { ` + plain + ` "$0" "$@"; }; ` + line) }
	defer run("chmod -R u+rw .")
	d.expectText(run("mkdir -m 300 share; tidal backup create share/full.gz"), "could not be synced")
	for _, n := range d.Nodes {
		n.Kill()
	}
	d.expectText(run("chmod -R a-w n2; tidal debug state --data n2"), "orders")
	d.expectText(run("tidal cluster recover --data n2 --data n1 --yes || true"), "the first --data must be writable")
	d.expectText(run("tidal cluster recover --data n1 --data n2 --data $PWD/n1 --yes"), "Keep the other nodes of the old cluster (n2, n3) from booting")
}

// script runs a line of bash that must succeed, and returns its output.
func (d *drill) script(line string) string {
	d.t.Helper()
	out, err := d.bash(line)
	if err != nil {
		d.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return out
}

// TestPartialBackupIsNamedByEveryCommand loses the only replica of one table.
func TestPartialBackupIsNamedByEveryCommand(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	d := newDrill(t)
	cache, _, err := d.ClientOf(t, d.Nodes...).PutTable(t.Context(), "cache", api.TableSettings{Replicas: 1, NoHistory: true})
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range d.Nodes {
		if n.ID == cache.Owner {
			n.Kill()
		}
	}
	for _, command := range []string{"create part.gz", "verify part.gz", "restore part.gz --as copy", "create next.gz --since part.gz"} {
		out := d.script("tidal backup " + command + " || echo exit $?")
		d.expectText(out, "missing: table cache: node "+cache.Owner+" is down")
		d.expectText(out, "exit 10")
	}
	d.expectText(d.script("tidal rows get copy row/00000002; tidal backup create rest.gz --exclude cache"), "left out: table cache")
}
