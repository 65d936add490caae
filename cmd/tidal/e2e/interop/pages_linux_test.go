package interop_test

// These tests paste the commands of the task pages on NATS and Valkey, with real servers behind them.

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/manual"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/roll"
)

// pageReader is an operator who follows a page.
type pageReader struct {
	t           *testing.T
	environment []string
	// changes holds pairs of a text on the page and what the operator types instead, such as a host.
	changes []string
}

func (r pageReader) followPage(name, heading string) {
	r.t.Helper()
	page, err := os.ReadFile("../../../../docs/" + name)
	if err != nil {
		r.t.Fatal(err)
	}
	steps, err := manual.Section(string(page), heading)
	if err != nil {
		r.t.Fatal(err)
	}

	changes := slices.Concat(r.changes, []string{"--yes", "--yes --settle 2s"})
	defineTidal := "tidal() { " + roll.Verbatim([]string{rig.Binary(r.t)}) + ` "$@"; }` + "\n"
	for _, step := range steps {
		shell := exec.CommandContext(r.t.Context(), "bash", "-ec", defineTidal+strings.NewReplacer(changes...).Replace(step.Commands))
		shell.Env = r.environment
		shell.SysProcAttr = harness.DieWithParent()

		output, runErr := shell.CombinedOutput()
		if runErr != nil {
			r.t.Fatalf("%s, %s: %v\n%s", name, heading, runErr, output)
		}
		if err = step.Compare(string(output)); err != nil {
			r.t.Errorf("%s, %s: %v", name, heading, err)
		}
	}
}

func TestPageOnNATSCanBeFollowed(t *testing.T) {
	c := startNATS(t)
	c.printFile(t, rig.Binary(t), "nats")
	c.awaitPlan(t)

	ca, cert, key := c.files(c.all[0])
	ownFlags := roll.Verbatim(slices.Concat([]string{"--ca", ca, "--cert", cert, "--key", key}, c.flags))
	reader := pageReader{t: t, environment: c.environment(t), changes: []string{"--profile nats", "--profile nats " + ownFlags}}
	for _, s := range c.all {
		reader.changes = append(reader.changes, "node-"+s.id+".example.com", s.host)
	}

	reader.followPage("operate/nats.md", "Describe the cluster")
	reader.followPage("operate/nats.md", "Restart the servers")
}

func TestPageOnValkeyCanBeFollowed(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	cluster, hosts := startValkeyHosts(t, newestValkey(t))
	first, second, third := hosts[0].nodes, hosts[1].nodes, hosts[2].nodes
	cluster.form(t, [valkeyShardCount]valkeyShard{{first[0], second[1]}, {second[0], third[1]}, {third[0], first[1]}})
	programs := filepath.Join(cluster.dir, "bin")
	installStandInForSSH(t, programs, hosts)

	reader := pageReader{
		t: t,
		environment: append(harness.Environment(),
			"TIDAL_CONFIG="+filepath.Join(cluster.dir, "config.toml"), "PATH="+programs+":"+os.Getenv("PATH"), "REDISCLI_AUTH="+valkeyPassword),
		changes: []string{"db1.example.com", hosts[0].address, "db2.example.com", hosts[1].address, "db3.example.com", hosts[2].address},
	}

	reader.followPage("operate/valkey.md", "Describe the cluster")
	reader.followPage("operate/valkey.md", "Restart the nodes")
	reader.followPage("operate/valkey.md", "Patch and reboot the machines")
}
