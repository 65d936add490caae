package nats_test

import (
	"net"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/healthy"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestHealthyNATSIsRolled(t *testing.T) {
	program := rig.Foreign(t, "nats-server")
	c := foreign.NewServices(t, 3)
	ports := foreign.ReservePorts(t, 3)

	// NATS knows a peer by the source of its connections, which on loopback is always this address.
	c.All[2].Host = "127.0.0.1"

	var routes []string
	for _, s := range c.All {
		routes = append(routes, "nats://"+net.JoinHostPort(s.Host, ports[2]))
	}
	for i, s := range c.All {
		c.Launch(t, s, program, "--name", s.ID, "--addr", s.Host, "--port", ports[0], "--http_port", ports[1],
			"--cluster_name", "prod", "--cluster", routes[i], "--routes", strings.Join(routes, ","),
			"--jetstream", "--store_dir", filepath.Join(c.Dir, s.ID))
	}

	healthy.CheckRoll(t, c, "--profile=nats", "--set=port="+ports[0], "--set=monitor_port="+ports[1], healthy.StartBalancer(t, c, ports[0]))
}
