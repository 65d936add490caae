package site

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/roll/checks"
	"tidal/roll/plans"
)

const (
	requestLimit   = 5 * time.Second // after which a request of a client has failed
	clientInterval = time.Second / 30
)

// Client makes one write at a time, and never sends one twice. Without a connection it takes
// the next node that accepts one.
type Client interface {
	Write() error
	Close()
}

// Cluster is a running cluster of another system.
type Cluster struct {
	*Machines

	Flags   []string                       // of `tidal context add`
	Secrets []string                       // NAME=VALUE
	Ready   func(s *foreign.Service) error // as the profile's probe
	Client  func(n int) Client
	// clients write at clientInterval each. An outage of milliseconds needs many, or chance decides the comparison.
	clients int // 0: three
	// DrainMark is a text that a node logs once for each drain. It takes the place of the comparison for a system in which
	// the cost of one change of the leader varies by more than the roll saves.
	DrainMark string
	// endanger makes the probe safe refuse. nil: a node that is down does.
	endanger func() error
	// ownView asks the system's own tool about a node.
	ownView func(s *foreign.Service) OwnView
}

// Environment returns that of the operator.
func (c *Cluster) Environment(t *testing.T) []string {
	t.Helper()
	return slices.Concat(harness.Environment(), c.Secrets, []string{
		"TIDAL_CONFIG=" + filepath.Join(c.Dir, "config.toml"),
		"PATH=" + filepath.Join(c.sshd.Dir, "local") + ":" + filepath.Dir(rig.Foreign(t, "etcdctl")) + ":" + os.Getenv("PATH"),
	})
}

// Tidal runs a command as the operator.
func (c *Cluster) Tidal(t *testing.T, args ...string) (code int, stdout, stderr []byte) {
	t.Helper()
	return c.Run(t, rig.Binary(t), args...)
}

// Run is like Tidal, for any binary.
func (c *Cluster) Run(t *testing.T, binary string, args ...string) (code int, stdout, stderr []byte) {
	t.Helper()
	cmd := exec.Command(binary, args...)
	cmd.Env = c.Environment(t)
	var out, talk bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = &out, &talk, harness.DieWithParent()
	_ = cmd.Run()
	return cmd.ProcessState.ExitCode(), out.Bytes(), talk.Bytes()
}

// PrintFile saves the operator's file that a binary generates, unchanged.
func (c *Cluster) PrintFile(t *testing.T, binary, profile string) {
	t.Helper()
	leaf := filepath.Join(c.Certs, "clients", "admin", "tls")
	args := append([]string{"--ca", filepath.Join(c.Certs, "bundle.crt"), "--cert", leaf + ".crt", "--key", leaf + ".key"}, c.Flags...)
	for _, s := range c.All {
		args = append(args, "--node", s.ID+"="+s.Host)
	}
	for _, secret := range c.Secrets {
		name, _, _ := strings.Cut(secret, "=")
		args = append(args, "--secret", name)
	}
	path := filepath.Join(c.Dir, "config.toml")
	foreign.WriteFile(t, path, rig.Recipe(t, binary, profile, args...), 0o600)
	code, _, talk := c.Tidal(t, "config", "check", path)
	if code != 0 {
		t.Fatalf("config check: exit %d\n%s", code, talk)
	}
}

// DescribeForDelivery writes the recipe with which tidal delivers the cluster's certificates.
func (c *Cluster) DescribeForDelivery(t *testing.T, profile string) {
	t.Helper()
	c.ShareSSHConnections(t)
	c.Flags = append(c.Flags, "--set", "tls_dir="+c.TLSDir, "--set", "tls_owner="+strconv.Itoa(os.Getuid()))
	if user := c.All[0].User; user != nil {
		c.Flags = append(c.Flags, "--set", "tls_owner="+strconv.Itoa(int(user.Uid)))
	}
	c.PrintFile(t, rig.Binary(t), profile)
}

// planWhen makes plans until one is accepted.
func (c *Cluster) planWhen(t *testing.T, accept func(p *plans.Plan) bool) *plans.Plan {
	t.Helper()
	var p *plans.Plan
	rig.Eventually(t, 2*time.Minute, func() error {
		_, out, talk := c.Tidal(t, "roll", "--dry-run", "-o", "json")
		p = new(plans.Plan)
		if json.Unmarshal(out, p) != nil || !accept(p) {
			<-time.After(time.Second)
			return fmt.Errorf("%s%+v", talk, p.Checks)
		}
		return nil
	})
	return p
}

// AwaitPlan waits until no check blocks or warns.
func (c *Cluster) AwaitPlan(t *testing.T) *plans.Plan {
	t.Helper()
	return c.planWhen(t, func(p *plans.Plan) bool {
		return !slices.ContainsFunc(p.Checks, func(c checks.Check) bool { return c.Level == checks.Block || c.Level == checks.Warn })
	})
}

// Loop restarts each node and waits until it is ready, as a shell script or a play with `serial: 1` does.
func (c *Cluster) Loop(t *testing.T, order []*foreign.Service) {
	t.Helper()
	for _, s := range order {
		if out, err := exec.Command(filepath.Join(c.sshd.Dir, "local", "ssh"), s.Host, "sudo systemctl restart "+c.unit).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		c.AwaitReady(t, s)
	}
}

// AwaitReady waits until each of the nodes is ready.
func (c *Cluster) AwaitReady(t *testing.T, nodes ...*foreign.Service) {
	t.Helper()
	for _, s := range nodes {
		rig.Eventually(t, 3*time.Minute, func() error {
			<-time.After(200 * time.Millisecond)
			return c.Ready(s)
		})
	}
}

// Roll runs a roll, which must restart each node once.
func (c *Cluster) Roll(t *testing.T, flags ...string) {
	t.Helper()
	c.rollWith(t, rig.Binary(t), flags...)
}

func (c *Cluster) rollWith(t *testing.T, binary string, flags ...string) {
	t.Helper()
	want := c.Starts()
	for i := range want {
		want[i]++
	}
	code, out, talk := c.Run(t, binary, append([]string{"roll", "--yes"}, flags...)...)
	if got := c.Starts(); code != 0 || !slices.Equal(got, want) {
		t.Fatalf("roll: exit %d; the nodes were started %v times, want %v\n%s%s", code, got, want, out, talk)
	}
	t.Logf("%s", talk)
}

// AwaitSuccess repeats a command until it exits with 0.
func (c *Cluster) AwaitSuccess(t *testing.T, binary string, args ...string) (stdout []byte) {
	t.Helper()
	rig.Eventually(t, time.Minute, func() error {
		code, out, talk := c.Run(t, binary, args...)
		stdout = out
		if code != 0 {
			<-time.After(time.Second)
			return fmt.Errorf("%q: exit %d\n%s%s", args, code, out, talk)
		}
		return nil
	})
	return stdout
}
