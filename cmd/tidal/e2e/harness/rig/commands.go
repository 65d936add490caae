package rig

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
)

// Command builds a command of the binary under test, isolated from the user's own contexts.
func (c *Cluster) Command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(Binary(t), args...)
	cmd.Env = append(harness.Environment(), "TIDAL_CONFIG="+filepath.Join(c.Dir, "none.toml"))
	cmd.SysProcAttr = harness.DieWithParent()
	return cmd
}

// Tidal runs a command and returns its exit code and combined output.
func (c *Cluster) Tidal(t *testing.T, args ...string) (code int, out string) {
	t.Helper()
	cmd := c.Command(t, args...)
	b, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatalf("tidal %s: %v", strings.Join(args, " "), err)
	}
	return cmd.ProcessState.ExitCode(), string(b)
}

// Certs returns the folder of the cluster's certificates.
func (c *Cluster) Certs() string { return filepath.Join(c.Dir, "certs") }

// AsAdmin adds the flags of a command that talks to the cluster, to any node.
func (c *Cluster) AsAdmin(args ...string) []string { return c.AsAdminAt(c.Nodes, args...) }

// AsAdminAt is like AsAdmin with the given nodes as endpoints, in order.
func (c *Cluster) AsAdminAt(nodes []*Node, args ...string) []string {
	var flags []string
	for _, n := range nodes {
		flags = append(flags, "--endpoint", c.Scheme()+n.Listen)
	}
	if !c.Options.Plain {
		flags = append(flags, harness.Certs(c.Certs()).Client("admin").Flags()...)
	}

	// What follows "--" belongs to another command.
	end := slices.Index(args, "--")
	if end < 0 {
		end = len(args)
	}
	return slices.Concat(args[:end], flags, args[end:])
}

// Exits runs a command, and fails the test unless it has that exit code and prints all parts.
func (c *Cluster) Exits(t *testing.T, want int, args []string, parts ...string) string {
	t.Helper()
	code, out := c.Tidal(t, args...)
	for _, part := range parts {
		if !strings.Contains(out, part) {
			t.Fatalf("tidal %s does not say %q: exit %d\n%s", strings.Join(args[:2], " "), part, code, out)
		}
	}
	if code != want {
		t.Fatalf("tidal %s: exit %d, want %d\n%s", strings.Join(args[:2], " "), code, want, out)
	}
	t.Logf("tidal %s\n%s", strings.Join(args[:2], " "), out)
	return out
}

// Run runs a program to its end. The error has its output.
func Run(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %v: %w: %s", name, args, err, out)
	}
	return nil
}

// ExpectOutput runs a command as the admin, and matches its exit code and its output.
func (c *Cluster) ExpectOutput(t *testing.T, code int, pattern string, args ...string) string {
	t.Helper()
	got, out := c.Tidal(t, c.AsAdmin(args...)...)
	if got != code || !regexp.MustCompile(pattern).MatchString(out) {
		t.Fatalf("tidal %s: exit code %d, want %d and %s:\n%.3000s", strings.Join(args, " "), got, code, pattern, out)
	}
	return out
}

// Admin runs a command that must exit with a code and print some words.
func (c *Cluster) Admin(t *testing.T, code int, line string, words ...string) string {
	t.Helper()
	got, out := c.Tidal(t, c.AsAdminAt(c.RunningNodes(), strings.Fields(line)...)...)
	if got != code || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(out, w) }) {
		t.Fatalf("tidal %s: exit %d, want %d and %q\n%s", line, got, code, words, out)
	}
	return out
}
