package etcd_test

import (
	"net"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/healthy"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func startHealthyEtcd(t *testing.T) (_ *foreign.Services, ports []string) {
	t.Helper()
	program := rig.Foreign(t, "etcd")
	c := foreign.NewServices(t, 3)
	ports = foreign.ReservePorts(t, 2)

	var members []string
	for _, s := range c.All {
		members = append(members, s.ID+"=http://"+net.JoinHostPort(s.Host, ports[1]))
	}
	for _, s := range c.All {
		member := serverconfig.Etcd{
			Name:      s.ID,
			Data:      filepath.Join(c.Dir, s.ID),
			Members:   members,
			ClientURL: "http://" + net.JoinHostPort(s.Host, ports[0]),
			PeerURL:   "http://" + net.JoinHostPort(s.Host, ports[1]),
		}
		c.Launch(t, s, append([]string{program}, member.Args()...)...)
	}

	return c, ports
}

func TestHealthyEtcdIsRolled(t *testing.T) {
	c, ports := startHealthyEtcd(t)
	healthy.CheckRoll(t, c, "--profile=etcd", "--set=port="+ports[0], healthy.StartBalancer(t, c, ports[0]))
}
