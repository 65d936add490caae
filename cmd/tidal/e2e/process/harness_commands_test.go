package process_test

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
)

// command builds a command of the binary under test, isolated from the user's own contexts.
func (c *cluster) command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(binary(t), args...)
	cmd.Env = append(harness.Environment(), "TIDAL_CONFIG="+filepath.Join(c.dir, "none.toml"))
	cmd.SysProcAttr = harness.DieWithParent()
	return cmd
}

// tidal runs a command and returns its exit code and combined output.
func (c *cluster) tidal(t *testing.T, args ...string) (code int, out string) {
	t.Helper()
	cmd := c.command(t, args...)
	b, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatalf("tidal %s: %v", strings.Join(args, " "), err)
	}
	return cmd.ProcessState.ExitCode(), string(b)
}

func (c *cluster) certs() string { return filepath.Join(c.dir, "certs") }

// asAdmin adds the flags of a command that talks to the cluster, to any node.
func (c *cluster) asAdmin(args ...string) []string { return c.asAdminAt(c.nodes, args...) }

// asAdminAt is like asAdmin with the given nodes as endpoints, in order.
func (c *cluster) asAdminAt(nodes []*node, args ...string) []string {
	args = slices.Clone(args)
	for _, n := range nodes {
		args = append(args, "--endpoint", c.scheme()+n.listen)
	}
	if c.o.plain {
		return args
	}
	return append(args, harness.Certs(c.certs()).Client("admin").Flags()...)
}
