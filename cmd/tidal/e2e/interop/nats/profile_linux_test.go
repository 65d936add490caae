package nats_test

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/pausedroll"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestCanaryOfNATSFindsLostMessages(t *testing.T) {
	c := site.StartNATS(t)
	port := strings.TrimPrefix(c.Flags[1], "port=")
	c.Flags = append(c.Flags, "--set", "canary_stream=load")
	c.PrintFile(t, rig.Binary(t), "nats")

	ca, cert, key := c.Files(c.All[0])
	server := net.JoinHostPort(c.All[0].Host, port)
	c.CheckLossFailsRoll(t, []string{
		rig.Foreign(t, "nats"), "--no-context", "--tlsca", ca, "--tlscert", cert, "--tlskey", key, "--server", server, "stream", "purge", "load", "--force",
	})
}

func TestSavedPlanErasesNoStreamThatItDoesNotList(t *testing.T) {
	c := site.StartNATS(t)
	c.PrintFile(t, rig.Binary(t), "nats")
	plan := filepath.Join(c.Dir, "plan.json")
	c.AwaitSuccess(t, rig.Binary(t), "roll", "--dry-run", "--allow-unavailable", "--allow-data-loss", "--out", plan)

	admin := &site.NATSWriter{Machines: c.Machines, Port: strings.TrimPrefix(c.Flags[1], "port=")}
	defer admin.Close()
	if err := admin.Request("$JS.API.STREAM.CREATE.late", `{"name":"late","storage":"memory"}`); err != nil {
		t.Fatal(err)
	}

	code, _, talk := c.Tidal(t, "roll", "--yes", "--plan", plan)
	if code != foreign.ExitOfRefusedRoll || !bytes.Contains(talk, []byte("changed since the plan was made: stream late would lose")) {
		t.Errorf("exit %d\n%s", code, talk)
	}
}

func TestStreamHasAnotherLeaderBeforeLameDuckMode(t *testing.T) {
	c := site.StartNATS(t)
	c.PrintFile(t, rig.Binary(t), "nats")
	p := c.AwaitPlan(t)
	successor, leader := p.Nodes[0].Node, p.Nodes[len(p.Nodes)-1].Node

	code, _, talk := c.Tidal(t, "roll", "--yes", "--settle", "1s", "--only", leader)
	handover := fmt.Sprintf("it has handed over its leadership to %s\n", successor)
	if code != 0 || !bytes.Contains(talk, []byte(handover)) {
		t.Fatalf("exit %d\n%s", code, talk)
	}

	log, err := os.ReadFile(c.All[slices.IndexFunc(c.All, func(s *foreign.Service) bool { return s.ID == leader })].Log)
	if err != nil || !bytes.Contains(log, []byte(c.DrainMark)) {
		t.Errorf("the server has not entered lame duck mode: %v", err)
	}
}

func TestHealthyNATSEarnsNoWarningIdleOrBusy(t *testing.T) {
	site.CheckNoWarning(t, "nats", site.StartNATS(t))
}

func TestReleasedRollsOfNATSResumeOnRealServers(t *testing.T) {
	pausedroll.CheckResumeOnRealServers(t, "nats", site.StartNATS)
}

func TestProfileRollsNATS(t *testing.T) { site.CheckProfile(t, "nats", site.StartNATS(t)) }

func TestNATSWithoutJetStreamIsHealthy(t *testing.T) {
	bin := rig.Foreign(t, "nats-server")
	c := site.NewMachines(t, "nats-server", 3)
	ports := foreign.ReservePorts(t, 3)
	routeTo := func(s *foreign.Service) string { return net.JoinHostPort(s.Host, ports[2]) }
	for _, s := range c.All {
		_, cert, key := c.Files(s)
		server := serverconfig.NATS{
			ClientAddress:  net.JoinHostPort(s.Host, ports[0]),
			MonitorAddress: net.JoinHostPort(s.Host, ports[1]),
			RouteAddress:   routeTo(s),
			Routes:         []string{routeTo(c.All[0]), routeTo(c.All[1])},
			ClientTLS:      serverconfig.NATSTLS{Files: harness.Files{Cert: cert, Key: key}},
		}

		// Only JetStream needs names. Without them, a server makes up its own and its cluster's at each start.
		args := server.Args()
		nameFlag := slices.Index(args, "--cluster_name")
		args = slices.Delete(args, nameFlag, nameFlag+2)
		c.Launch(t, s, append([]string{bin}, args...)...)
	}
	system := &site.Cluster{Machines: c, Flags: []string{"--set", "port=" + ports[0], "--set", "monitor_port=" + ports[1]}}
	system.CheckHealthy(t, "nats", `serving +no JetStream +\S+ +- +\S+ +yes`)
	system.Roll(t, "--settle", "1s")
}

func TestViewAgreesWithNATS(t *testing.T) {
	site.CheckView(t, "nats", site.StartNATS(t), site.FreezeProcess)
}
