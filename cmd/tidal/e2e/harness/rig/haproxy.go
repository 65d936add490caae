package rig

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// HAProxy is the real load balancer in front of a cluster's founders. Clients use it as they use a
// LoadBalancer.
type HAProxy struct {
	t       *testing.T
	nodes   []*Node
	listen  string
	control string // address of its runtime API
}

// NewHAProxy runs HAProxy until the test ends. It changes only the addresses, the paths and the
// section global of a configuration file. It needs the option Balanced.
func (c *Cluster) NewHAProxy(t *testing.T, shippedFile string) *HAProxy {
	t.Helper()
	program := Foreign(t, "haproxy")
	shipped, err := os.ReadFile(shippedFile)
	if err != nil {
		t.Fatal(err)
	}
	ports := FreePorts(t, 2)
	h := &HAProxy{t: t, nodes: c.Founders(), listen: ports[0], control: ports[1]}
	local := strings.NewReplacer(
		"log /dev/log local0", "stats socket "+h.control+" level admin\n    maxconn 1000",
		"bind :8433", "bind "+h.listen,
		"/etc/haproxy/tidal-bundle.crt", filepath.Join(c.Certs(), "bundle.crt"),
	).Replace(string(shipped))
	text := regexp.MustCompile(`(?m)^ +(user|group|server) .*\n`).ReplaceAll([]byte(local), nil)
	for _, n := range h.nodes {
		text = fmt.Appendf(text, "    server %s %s\n", n.ID, n.Listen)
	}
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	if err = os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	LaunchForeign(t, program, "-db", "-f", file)
	return h
}

// Addr returns the host and port that clients are given. They must connect with Dial.
func (*HAProxy) Addr() string { return net.JoinHostPort(balancerName, nodePort) }

// Dial connects as from behind a firewall: every address but the load balancer's is silent.
func (h *HAProxy) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return dialOnlyBalancer(ctx, network, address, h.listen)
}

// Pin sends all new connections to one node, until unpin is called.
func (h *HAProxy) Pin(node int) (unpin func()) {
	setOthers := func(state string) {
		for i, n := range h.nodes {
			if i != node {
				Eventually(h.t, Patience, func() error { return h.command("set server tidal/" + n.ID + " state " + state) })
			}
		}
	}
	setOthers("drain")
	return func() { setOthers("ready") }
}

// command runs a command of the runtime API that prints nothing if it succeeds.
func (h *HAProxy) command(line string) error {
	conn, err := net.Dial("tcp", h.control)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err = fmt.Fprintln(conn, line); err != nil {
		return err
	}
	answer, err := io.ReadAll(conn)
	if len(bytes.TrimSpace(answer)) > 0 {
		return fmt.Errorf("%s: %s", line, answer)
	}
	return err
}
