package restart_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// editConfig writes a node's original file with pairs of replacements.
func editConfig(t *testing.T, c *rig.Cluster, n *rig.Node, pairs ...string) {
	t.Helper()
	if err := os.WriteFile(n.Config, []byte(strings.NewReplacer(pairs...).Replace(c.TOML(n))), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestFileThatWouldStrandTheNodeRefusesRestartAndRoll(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	n, free, taken := c.Nodes[0], rig.FreePorts(t, 1)[0], c.Nodes[1].Listen
	foreign := filepath.Join(c.Dir, "foreign")
	rig.GenerateCerts(t, foreign, "test", n.ID+"=127.0.0.1")
	both := filepath.Join(c.Dir, "both.crt")
	if err := rig.Run("sh", "-c", `cat "$1/bundle.crt" "$2/bundle.crt" >"$3"`, "sh", c.Certs(), foreign, both); err != nil {
		t.Fatal(err)
	}
	const listen, advertise = `listen = "`, `advertise = "https://`
	_, tls, _ := strings.Cut(c.TOML(n), "[tls]")
	for says, pairs := range map[string][]string{
		"node.data is":            {c.Data(n.ID), c.Data("typo")},
		"has its data in":         {c.Data(n.ID), c.Data("n2")},
		"belongs to node n1":      {`"n1"`, `"n9"`, "n1 =", "n9 ="},
		"belongs to cluster test": {`"test"`, `"other"`},
		"tls.ca is":               {c.Certs(), foreign},
		"tls.cert is":             {c.Certs() + "/bundle.crt", both, c.Certs(), foreign},
		"the address of node n2":  {advertise + n.Listen, advertise + taken, taken, free},
		"its peers use https":     {tls, "", "https:", "http:"},
		"address already in use":  {listen + n.Listen, listen + taken},
		"node.advertise leads to": {listen + n.Listen, listen + free},
		"node.advertise is":       {advertise + n.Listen, advertise + free},
		"would count as full":     {"reserve = ", "reserve = \"900TiB\" #"},
		"metrics.listen is":       {"[disk]", "[metrics]\n" + listen + taken + "\"\n[disk]"},
	} {
		editConfig(t, c, n, pairs...)
		c.Admin(t, 7, "node restart n1", says)
	}
	editConfig(t, c, n, c.Data(n.ID), c.Data("typo"))
	c.Admin(t, 7, "roll --dry-run", "node.data is")
	c.Admin(t, 0, "roll --dry-run --driver manual", "node.data is")
	c.Admin(t, 7, "node drain n1 --safe", "it would not start again", "node.data is", "is given up")
	editConfig(t, c, n, "[disk]", "[dsik]")
	c.Admin(t, 7, "roll --yes", "dsik")
	editConfig(t, c, n, n.Listen, free)
	c.Admin(t, 0, "roll --dry-run --change node --change cluster.members", "every node can start")
}

func TestRollIfOutdatedRestartsOnlyTheNodeWhoseFileHasChanged(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	editConfig(t, c, c.Nodes[0], "[node]", "[node]\nzone = \"east\"")

	c.Admin(t, 7, "roll --yes --if outdated", "node.zone (node n1)", "--change node.zone")
	c.Admin(t, 7, "roll --yes --change node.zone --change node.zoen", "what no node has: node.zoen")
	c.Admin(t, 0, "roll --yes --if outdated --change node.zone --settle 0s -o json", `"not_restarted":["n2","n3"]`)
	c.Admin(t, 0, "roll --yes --if outdated --settle 0s -o json", `"not_restarted":["n1","n2","n3"]`)
}

func TestRevokedCertificateInTheFileRefusesRestart(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	n, copied := c.Nodes[0], filepath.Join(c.Dir, "copy")
	if err := rig.Run("cp", "-a", c.Certs(), copied); err != nil {
		t.Fatal(err)
	}
	c.Exits(t, 0, []string{"certs", "renew", "node/n1", "--rekey", "--dir", copied})
	c.Admin(t, 0, "certs revoke "+filepath.Join(copied, "nodes", "n1", "tls.crt"))
	editConfig(t, c, n, c.Certs(), copied)
	c.Admin(t, 7, "node restart n1", "which is revoked")
}

func TestFileThatBreaksAfterThePlanKeepsItsNodeRunning(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	stopped := filepath.Join(c.Dir, "stopped")
	// The only program in the roll's path is an ssh that runs nothing.
	programs := t.TempDir()
	script := "#!/bin/sh\ncase $* in *restart*) : >" + stopped + ";; *) echo 30s;; esac\n"
	if err := os.WriteFile(filepath.Join(programs, "ssh"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	expectRoll := func(code int, phrase string, flags ...string) {
		t.Helper()
		cmd := c.RollCmd(t, append(flags, "--yes", "--only", "n1", "--stall", "5s", "--driver", "exec", "--command", "systemd-ssh")...)
		cmd.Env = append(cmd.Environ(), "PATH="+programs)
		output, _ := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(output), phrase) {
			t.Fatalf("want exit code %d and %q:\n%s", code, phrase, output)
		}
	}
	expectRoll(8, "check config blocks node n1", "--hook-before", "echo '[dsik]' >>"+c.Nodes[0].Config)
	c.Admin(t, 0, "roll abort")
	expectRoll(7, "--allow-config-change", "--dry-run")
	expectRoll(0, "dsik", "--dry-run", "--allow-config-change")
	if _, err := os.Stat(stopped); err == nil {
		t.Error("the roll has run its command")
	}
}

func TestNodeThatWaitsInItsStartAcceptsRestart(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	n := c.Nodes[0]
	const advertise = `advertise = "https://`
	wrongPort := []string{advertise + n.Listen, advertise + rig.FreePorts(t, 1)[0]}
	for _, tc := range []struct {
		pairs   []string
		command []string
	}{
		{wrongPort, c.AsAdmin("node", "restart", "n1", "--wait")},
		{wrongPort, c.AsAdmin("roll", "--yes", "--only", "n1", "--settle", "0s")},
		{[]string{c.Data(n.ID), c.Data("typo")}, c.AsAdminAt(c.Nodes[:1], "node", "restart", "n1")},
	} {
		if err := n.Stop(rig.Patience); err != nil {
			t.Fatal(err)
		}
		editConfig(t, c, n, tc.pairs...)
		n.Start(t, "")
		rig.Eventually(t, rig.Patience, func() error {
			a, err := c.Call(0, http.MethodGet, "/health", "", nil)
			if err == nil && !strings.Contains(string(a.Body), `"start"`) {
				return errors.New(a.String())
			}
			return err
		})
		editConfig(t, c, n)
		c.Exits(t, 0, tc.command)
		c.Healthy(t, rig.Patience)
	}
}
