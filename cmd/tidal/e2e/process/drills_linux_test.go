package process_test

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/node/client"
)

// drill runs the commands of docs/reference/data.md on a cluster. The harness stands in for systemd,
// and the page's nodes, paths and addresses are replaced by the test's.
type drill struct {
	*cluster

	t    *testing.T
	rows map[string]string // of the table orders
}

func TestDrillsRunAsPrinted(t *testing.T) {
	onDemand(t, "TIDAL_DRILLS", "drills")
	for name, run := range map[string]func(d *drill){
		"one disk": func(d *drill) {
			d.destroyDisks(d.t, d.nodes[2])
			d.expectText(d.followPage("operate/scale.md", "Replace a disk", 0, 1), "its old data directory can be emptied")
		},
		"two disks": func(d *drill) {
			d.destroyDisks(d.t, d.nodes[1:]...)
			out, _ := d.shell(d.nodes[0], "tidal node replace c")
			d.expectText(out, "keep all data directories")
			d.follow("Two disks are lost", 0, 2)
		},
		"snapshots": (*drill).snapshots,
		"everything": func(d *drill) {
			d.followPage("operate/backup.md", "Create a backup", 0)
			d.follow("Incremental backups", 0)
			d.destroyDisks(d.t, d.nodes...)
			d.follow("Everything is lost", 0)
			d.followPage("operate/backup.md", "Restore", 0)
			d.follow("Schedule", 0)
			out := d.follow("File format", 2)
			d.expectText(out, `{"key":"row/00000002"`)
			d.expectText(d.mustShell(d.nodes[0], "tidal backup list full.gz -o json"), out[:64])
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDrill(t)
			run(d)
			for _, n := range d.nodes {
				if got := scanTable(t, d.clientOf(t, n), "orders", client.ScanOptions{}); !maps.Equal(got, d.rows) {
					t.Errorf("node %s answers %v, want %v", n.id, got, d.rows)
				}
			}
		})
	}
}

func newDrill(t *testing.T) *drill {
	t.Helper()
	d := &drill{cluster: newCluster(t, clusterOptions{direct: true}), t: t}
	d.startAll(t)
	cl := d.clientOf(t, d.nodes...)
	operator := fmt.Sprintf("version = 1\ncurrent = 'test'\n[clusters.test]\nendpoints = ['%s']\n", strings.Join(cl.Endpoints(), "', '")) +
		"ca = 'certs/bundle.crt'\ncert = 'certs/clients/admin/tls.crt'\nkey = 'certs/clients/admin/tls.key'\n"
	if err := os.WriteFile(filepath.Join(d.dir, "operator.toml"), []byte(operator), 0o600); err != nil {
		t.Fatal(err)
	}
	d.mustShell(d.nodes[0], "tidal tables create orders")
	d.rows = loadSmallRows(t, cl, "orders", 3)
	d.mustShell(d.nodes[0], "tidal tables check orders") // every disk has the rows
	return d
}

// snapshots puts back copies of the disks from three moments.
func (d *drill) snapshots() {
	for _, n := range d.nodes {
		d.rows["before"] = n.id
		d.mustShell(n, "tidal rows put orders before "+n.id+" && tidal tables check orders")
		d.mustShell(n, fmt.Sprintf("kill -STOP %[1]d; cp -a /var/lib/tidal/data /var/lib/tidal/data.snapshot; kill -CONT %[1]d", n.process.PID()))
	}
	d.destroyDisks(d.t, d.nodes...)
	for _, n := range d.nodes {
		d.mustShell(n, "mv -T /var/lib/tidal/data.snapshot /var/lib/tidal/data")
		n.start(d.t, "")
	}
	eventually(d.t, time.Minute, func() error {
		if !strings.Contains(d.nodes[0].tail(100), "keep its data directory") {
			return errors.New("the oldest disk is not refused with the advice to keep it")
		}
		return nil
	})
	for _, n := range d.nodes {
		n.kill()
	}
	d.follow("Several survivors", 0)
	d.destroyDisks(d.t, d.nodes[1:]...)
	d.follow("Two disks are lost", 2)
}

func (d *drill) follow(heading string, blocks ...int) string {
	return d.followPage("reference/data.md", heading, blocks...)
}

// followPage runs code blocks under a heading, by their numbers, and returns their output.
func (d *drill) followPage(name, heading string, blocks ...int) string {
	page, err := os.ReadFile("../../../../docs/" + name)
	_, section, found := strings.Cut(string(page), "# "+heading+"\n")
	if !found {
		d.t.Fatalf("the page has no heading %q: %v", heading, err)
	}
	machines := map[string][]*node{"your machine": d.nodes[:1], "a": d.nodes[:1], "c": d.nodes[2:], "b, c": d.nodes[1:], "a, b, c": d.nodes}
	var out strings.Builder
	for _, block := range blocks {
		on := machines["your machine"]
		for line := range strings.SplitSeq(strings.TrimSpace(strings.Split(section, "```")[2*block+1]), "\n") {
			if where, ok := strings.CutPrefix(line, "# on "); ok {
				on = machines[where]
				if on == nil {
					d.t.Fatalf("unknown machines %q", where)
				}
				continue
			}
			for _, n := range on {
				out.WriteString(d.mustShell(n, line))
			}
		}
	}
	return out.String()
}

func (d *drill) mustShell(on *node, line string) string {
	var out string
	var err error
	eventually(d.t, time.Minute, func() error {
		if out, err = d.shell(on, line); strings.Contains(out, "is alive as") { // the page says to repeat the command
			return err
		}
		return nil
	})
	d.t.Logf("%s$ %s\n%s", on.id, line, out)
	if err != nil {
		d.t.Fatal(err)
	}
	return out
}

func (d *drill) shell(on *node, line string) (string, error) {
	switch {
	case strings.HasPrefix(line, "systemctl start"), strings.HasPrefix(line, "systemctl enable --now"):
		on.start(d.t, "")
		return "", nil
	case strings.HasPrefix(line, "systemctl stop") && on.running():
		return "", on.stop(time.Minute)
	case strings.HasPrefix(line, "systemctl stop"), strings.HasPrefix(line, "systemctl disable"):
		return "", nil
	}
	line = strings.NewReplacer(
		"/var/lib/tidal/data", on.id, "/etc/tidal/tidal.toml", on.id+".toml", "/mnt/b", "n2", "/mnt/c", "n3", "node-a.example.com:8433", d.nodes[0].listen,
		"--node a --node b --node c", "--node n1 --node n2 --node n3", "replace c", "replace n3 <<<n3", "cluster recover", "cluster recover <<<test",
	).Replace(line)
	if strings.Contains(line, " /") || strings.Contains(line, "systemctl") {
		return "", fmt.Errorf("%q would reach outside the test's directory", line)
	}
	return d.bash(line)
}

// bash runs a line in the cluster's directory, with the command tidal.
func (d *drill) bash(line string) (string, error) {
	cmd := exec.Command("bash", "-o", "pipefail", "-ec", `tidal() { "$0" "$@"; }; `+line, binary(d.t))
	cmd.Dir, cmd.Env = d.dir, append(harness.Environment(), "TIDAL_CONFIG=operator.toml")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (d *drill) expectText(out, want string) {
	if !strings.Contains(out, want) {
		d.t.Errorf("the output lacks %q:\n%s", want, out)
	}
}
