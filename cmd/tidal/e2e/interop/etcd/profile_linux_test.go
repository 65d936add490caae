package etcd_test

import (
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/pausedroll"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestHealthyEtcdEarnsNoWarningIdleOrBusy(t *testing.T) {
	site.CheckNoWarning(t, "etcd", site.StartEtcd(t))
}

func TestReleasedRollsOfEtcdResumeOnRealServers(t *testing.T) {
	pausedroll.CheckResumeOnRealServers(t, "etcd", site.StartEtcd)
}

func TestProfileRollsEtcd(t *testing.T) {
	c := site.StartEtcd(t)
	// A member logs this when it stops as a follower. The leader does so only if the roll has drained it.
	c.DrainMark = "skipped leadership transfer; local server is not leader"
	site.CheckProfile(t, "etcd", c)
}

func TestEtcdWithALearnerIsHealthy(t *testing.T) {
	bin := rig.Foreign(t, "etcd")
	c := site.NewMachines(t, "etcd", 4)
	ports := foreign.ReservePorts(t, 2)
	clientURL := func(s *foreign.Service) string { return "https://" + net.JoinHostPort(s.Host, ports[0]) }
	peerURL := func(s *foreign.Service) string { return "http://" + net.JoinHostPort(s.Host, ports[1]) }
	var members []string
	for _, s := range c.All {
		members = append(members, s.ID+"="+peerURL(s))
	}
	learner := c.All[3]
	launch := func(s *foreign.Service, known []string) {
		member := serverconfig.Etcd{
			Name:      s.ID,
			Data:      filepath.Join(c.Dir, s.ID),
			ClientURL: clientURL(s),
			PeerURL:   peerURL(s),
			Members:   known,
			Joins:     s == learner,
			TLS:       harness.Certs(c.Certs).Node(s.ID),
		}
		c.Launch(t, s, append([]string{bin}, member.Args()...)...)
	}
	for _, s := range c.All[:3] {
		launch(s, members[:3])
	}
	ca, cert, key := c.Files(learner)
	etcdctl := func(s *foreign.Service, args ...string) error {
		flags := []string{"--cacert", ca, "--cert", cert, "--key", key, "--endpoints", clientURL(s)}
		out, err := exec.Command(rig.Foreign(t, "etcdctl"), append(flags, args...)...).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
	rig.Eventually(t, time.Minute, func() error {
		<-time.After(time.Second) // etcd admits no member in its first seconds.
		return etcdctl(c.All[0], "member", "add", learner.ID, "--learner", "--peer-urls", peerURL(learner))
	})
	// The learner asks one of the voters for the list of members, and exits if it is not on that
	// list. A voter that answers a linearizable read has applied the addition.
	for _, voter := range c.All[:3] {
		rig.Eventually(t, time.Minute, func() error { return etcdctl(voter, "get", "health") })
	}
	launch(learner, members)
	system := &site.Cluster{Machines: c, Flags: []string{"--set", "port=" + ports[0]}}
	system.CheckHealthy(t, "etcd", `serving .* 0 entries .* yes`)
}

func TestViewAgreesWithEtcdctl(t *testing.T) {
	site.CheckView(t, "etcd", site.StartEtcd(t), site.FreezeProcess)
}
