package valkey_test

import (
	"net"
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/healthy"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func startHealthyValkey(t *testing.T) (_ *foreign.Services, ports []string) {
	t.Helper()
	rig.Need(t, "micromamba")
	program := rig.Foreign(t, "valkey-server")
	client := rig.Foreign(t, "valkey-cli")
	c := foreign.NewServices(t, 6)
	ports = foreign.ReservePorts(t, 2)

	create := []string{"--cluster-replicas", "1", "--cluster-yes", "--cluster", "create"}
	for _, s := range c.All {
		node := serverconfig.Valkey{Host: s.Host, Port: ports[0], BusPort: ports[1]}
		ownFiles := []string{"--dir", c.Dir, "--cluster-config-file", s.ID + ".conf", "--dbfilename", s.ID + ".rdb"}
		c.Launch(t, s, slices.Concat([]string{program}, node.Args(), ownFiles)...)
		rig.Eventually(t, healthy.Patience, func() error { return rig.Run(client, "-h", s.Host, "-p", ports[0], "-e", "ping") })
		create = append(create, net.JoinHostPort(s.Host, ports[0]))
	}
	if err := rig.Run(client, create...); err != nil {
		t.Fatal(err)
	}

	return c, ports
}

func TestHealthyValkeyIsRolled(t *testing.T) {
	c, ports := startHealthyValkey(t)
	healthy.CheckRoll(t, c, "--profile=valkey", "--set=port="+ports[0])
}
