package backup_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/manual"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/client"
)

// drill runs the commands of the manual on a cluster. The harness stands in for ssh and systemd,
// and the page's nodes, paths and addresses are replaced by the test's.
type drill struct {
	*rig.Cluster

	t    *testing.T
	rows map[string]string // of the table orders
}

func TestDrillsRunAsPrinted(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	for name, run := range map[string]func(d *drill){
		"one disk": func(d *drill) {
			d.DestroyDisks(d.t, d.Nodes[2])
			d.followPage("operate/scale.md", "Replace a disk")
		},
		"two disks": func(d *drill) {
			d.DestroyDisks(d.t, d.Nodes[1:]...)
			out, _ := d.shell(d.Nodes[0], "tidal node replace c")
			d.expectText(out, "keep all data directories")
			d.follow("Two disks are lost", 0, 1)
		},
		"two replicas": (*drill).twoReplicas,
		"snapshots":    (*drill).snapshots,
		"everything": func(d *drill) {
			d.followPage("operate/backup.md", "Back up to a file")
			d.follow("Incremental backups", 0)
			d.DestroyDisks(d.t, d.Nodes...)
			d.follow("Everything is lost", 0)
			d.followPage("operate/backup.md", "Restore a file")
			d.follow("Schedule", 0)
			out := d.follow("File format", 0)
			d.expectText(out, `{"key":"row/00000002"`)
			d.expectText(d.mustShell(d.Nodes[0], "tidal backup list full.gz -o json"), out[:64])
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDrill(t)
			run(d)
			for _, n := range d.Nodes {
				if got := rig.ScanTable(t, d.ClientOf(t, n), "orders", client.ScanOptions{}); !maps.Equal(got, d.rows) {
					t.Errorf("node %s answers %v, want %v", n.ID, got, d.rows)
				}
			}
		})
	}
}

func newDrill(t *testing.T) *drill {
	t.Helper()
	d := &drill{Cluster: rig.NewCluster(t, rig.Options{Direct: true}), t: t}
	d.StartAll(t)
	cl := d.ClientOf(t, d.Nodes...)
	operator := fmt.Sprintf("version = 1\ncurrent = 'test'\n[clusters.test]\nendpoints = ['%s']\n", strings.Join(cl.Endpoints(), "', '")) +
		"ca = 'certs/bundle.crt'\ncert = 'certs/clients/admin/tls.crt'\nkey = 'certs/clients/admin/tls.key'\n"
	if err := os.WriteFile(filepath.Join(d.Dir, "operator.toml"), []byte(operator), 0o600); err != nil {
		t.Fatal(err)
	}
	d.mustShell(d.Nodes[0], "tidal tables create orders --no-history")
	d.rows = loadSmallRows(t, cl, "orders", 3)
	d.mustShell(d.Nodes[0], "tidal tables check orders") // every disk has the rows
	return d
}

// twoReplicas loses the disk of the owner of a table that has one further replica.
func (d *drill) twoReplicas() {
	const heading = "A table with one or two replicas loses a disk"
	d.mustShell(d.Nodes[0], "tidal tables replicas orders 2 --yes --wait")
	d.DestroyDisks(d.t, d.Nodes[2])
	rig.Eventually(d.t, time.Minute, func() error {
		out, _ := d.shell(d.Nodes[0], "tidal node replace c")
		if !strings.Contains(out, "--allow-stale") {
			return fmt.Errorf("the refusal names no way out: %s", out)
		}
		return nil
	})
	d.follow(heading, 0)
	d.followPage("operate/scale.md", "Replace a disk")
	d.follow(heading, 1)
}

// snapshots puts back copies of the disks from three moments.
func (d *drill) snapshots() {
	for _, n := range d.Nodes {
		d.rows["before"] = n.ID
		d.mustShell(n, "tidal rows put orders before "+n.ID+" && tidal tables check orders")
		d.mustShell(n, fmt.Sprintf("kill -STOP %[1]d; cp -a /var/lib/tidal/data /var/lib/tidal/data.snapshot; kill -CONT %[1]d", n.Process.PID()))
	}
	d.DestroyDisks(d.t, d.Nodes...)
	for _, n := range d.Nodes {
		d.mustShell(n, "mv -T /var/lib/tidal/data.snapshot /var/lib/tidal/data")
		n.Start(d.t, "")
	}
	rig.Eventually(d.t, time.Minute, func() error {
		if !strings.Contains(d.Nodes[0].Tail(100), "keep its data directory") {
			return errors.New("the oldest disk is not refused with the advice to keep it")
		}
		return nil
	})
	for _, n := range d.Nodes {
		n.Kill()
	}
	d.follow("Several survivors", 0)
	d.DestroyDisks(d.t, d.Nodes[1:]...)
	d.follow("Two disks are lost", 1)
}

func (d *drill) follow(heading string, blocks ...int) string {
	return d.followPage("reference/backups.md", heading, blocks...)
}

// followPage runs the steps under a heading, or those with these numbers, and returns their output. It compares the
// output of each step with the lines that the page shows.
func (d *drill) followPage(name, heading string, numbers ...int) string {
	page, err := os.ReadFile("../../../../docs/" + name)
	succeed(d.t, err)
	steps, err := manual.Section(string(page), heading)
	succeed(d.t, err)
	var all strings.Builder
	for number, step := range steps {
		if numbers != nil && !slices.Contains(numbers, number) {
			continue
		}
		out := d.runStep(step.Commands)
		withNamesOfPage := strings.NewReplacer("n1", "a", "n2", "b", "n3", "c").Replace(out)
		if err = step.Compare(withNamesOfPage); err != nil {
			d.t.Errorf("%s: %v", name, err)
		}
		all.WriteString(out)
	}
	return all.String()
}

// runStep runs each line on the machine that its ssh names. The first node stands in for the operator's machine.
func (d *drill) runStep(commands string) string {
	ssh := regexp.MustCompile(`^ssh (?:-[nt] )?node-([abc])\.example\.com sudo (.*)`)
	commands = strings.ReplaceAll(commands, "&&\n", "&&")
	var out strings.Builder
	for line := range strings.SplitSeq(strings.TrimSpace(commands), "\n") {
		on := d.Nodes[0]
		if match := ssh.FindStringSubmatch(line); match != nil {
			on = d.Nodes[strings.Index("abc", match[1])]
			line = match[2]
		}
		out.WriteString(d.mustShell(on, line))
	}
	return out.String()
}

// mustShell runs a line, and repeats it after the refusals that the pages call temporary. A status may report a full disk.
func (d *drill) mustShell(on *rig.Node, line string) string {
	var out string
	var err error
	rig.Eventually(d.t, time.Minute, func() error {
		out, err = d.shell(on, line)
		if strings.Contains(out, "is alive as") || strings.Contains(out, "too little disk space") {
			return err
		}
		return nil
	})
	d.t.Logf("%s$ %s\n%s", on.ID, line, out)
	reportsTrouble := line == "tidal status" && strings.Contains(out, "takes only deletes")
	if err != nil && !reportsTrouble {
		d.t.Fatal(err)
	}
	return out
}

func (d *drill) shell(on *rig.Node, line string) (string, error) {
	switch {
	case strings.HasPrefix(line, "systemctl start"), strings.HasPrefix(line, "systemctl enable --now"):
		if !on.Running() {
			on.Start(d.t, "")
		}
		return "", nil
	case strings.HasPrefix(line, "systemctl stop"), strings.HasPrefix(line, "systemctl disable --now"):
		if !on.Running() {
			return "", nil
		}
		return "", on.Stop(time.Minute)
	}
	line = strings.NewReplacer(
		"/var/lib/tidal/data", on.ID, "/etc/tidal/tidal.toml", on.ID+".toml", "/mnt/b", "n2", "/mnt/c", "n3", "node-a.example.com:8433", d.Nodes[0].Listen,
		"--node a --node b --node c", "--node n1 --node n2 --node n3", "replace c", "replace n3 <<<n3", "cluster recover", "cluster recover <<<test",
		"remove a b c", "remove n1 n2 n3 --yes",
	).Replace(line)
	if strings.Contains(line, " /") || strings.Contains(line, "systemctl") || strings.Contains(line, "ssh ") {
		return "", fmt.Errorf("%q would reach outside the test's directory", line)
	}
	return d.bash(line)
}

// bash runs a line in the cluster's directory, with the command tidal.
func (d *drill) bash(line string) (string, error) {
	cmd := exec.Command("bash", "-o", "pipefail", "-ec", `tidal() { "$0" "$@"; }; `+line, rig.Binary(d.t))
	cmd.Dir, cmd.Env = d.Dir, append(harness.Environment(), "TIDAL_CONFIG=operator.toml")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (d *drill) expectText(out, want string) {
	if !strings.Contains(out, want) {
		d.t.Errorf("the output lacks %q:\n%s", want, out)
	}
}
