package nats_test

import (
	"net"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/healthy"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func startHealthyNATS(t *testing.T) (_ *foreign.Services, ports []string) {
	t.Helper()
	program := rig.Foreign(t, "nats-server")
	c := foreign.NewServices(t, 3)
	ports = foreign.ReservePorts(t, 3)

	// NATS knows a peer by the source of its connections, which on loopback is always this address.
	c.All[2].Host = "127.0.0.1"

	var routes []string
	for _, s := range c.All {
		routes = append(routes, net.JoinHostPort(s.Host, ports[2]))
	}
	for i, s := range c.All {
		server := serverconfig.NATS{
			Name:           s.ID,
			ClientAddress:  net.JoinHostPort(s.Host, ports[0]),
			MonitorAddress: net.JoinHostPort(s.Host, ports[1]),
			RouteAddress:   routes[i],
			Routes:         routes,
			StoreDir:       filepath.Join(c.Dir, s.ID),
		}
		c.Launch(t, s, append([]string{program}, server.Args()...)...)
	}

	return c, ports
}

func TestHealthyNATSIsRolled(t *testing.T) {
	c, ports := startHealthyNATS(t)
	healthy.CheckRoll(t, c, "--profile=nats", "--set=port="+ports[0], "--set=monitor_port="+ports[1], healthy.StartBalancer(t, c, ports[0]))
}
