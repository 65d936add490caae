package interop_test

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/kit/shelltext"
)

// checkLossFailsRoll rolls the first node of the plan, and runs erase afterwards.
func (c *foreignSystem) checkLossFailsRoll(t *testing.T, erase []string) {
	t.Helper()
	first := c.awaitPlan(t).Nodes[0].Node

	code, out, talk := c.tidal(t, "roll", "--yes", "--settle", "1s", "--only", first, "--hook-after", shelltext.Join(erase))
	if code != foreign.ExitOfPausedRoll || !bytes.Contains(talk, []byte("of the writes that it had acknowledged to the canary")) {
		t.Errorf("exit %d\n%s%s", code, out, talk)
	}
}

func TestCanaryOfNATSFindsLostMessages(t *testing.T) {
	c := startNATS(t)
	port := strings.TrimPrefix(c.flags[1], "port=")
	c.flags = append(c.flags, "--set", "canary_stream=load")
	c.printFile(t, rig.Binary(t), "nats")

	ca, cert, key := c.Files(c.All[0])
	server := net.JoinHostPort(c.All[0].Host, port)
	c.checkLossFailsRoll(t, []string{
		rig.Foreign(t, "nats"), "--no-context", "--tlsca", ca, "--tlscert", cert, "--tlskey", key, "--server", server, "stream", "purge", "load", "--force",
	})
}

func TestCanaryOfValkeyFindsLostCounts(t *testing.T) {
	c := startValkey(t)
	port := strings.TrimPrefix(c.flags[1], "port=")
	c.printFile(t, rig.Binary(t), "valkey")

	// valkey-cli has made the first three nodes the primaries.
	ca, cert, key := c.Files(c.All[0])
	c.checkLossFailsRoll(t, []string{
		rig.Foreign(t, "valkey-cli"), "-e", "--tls", "--cacert", ca, "--cert", cert, "--key", key, "-h", c.All[0].Host, "-p", port, "flushall",
	})
}

func TestSavedPlanErasesNoStreamThatItDoesNotList(t *testing.T) {
	c := startNATS(t)
	c.printFile(t, rig.Binary(t), "nats")
	plan := filepath.Join(c.Dir, "plan.json")
	c.awaitSuccess(t, rig.Binary(t), "roll", "--dry-run", "--allow-unavailable", "--allow-data-loss", "--out", plan)

	admin := &natsWriter{services: c.services, port: strings.TrimPrefix(c.flags[1], "port=")}
	defer admin.close()
	if err := admin.request("$JS.API.STREAM.CREATE.late", `{"name":"late","storage":"memory"}`); err != nil {
		t.Fatal(err)
	}

	code, _, talk := c.tidal(t, "roll", "--yes", "--plan", plan)
	if code != foreign.ExitOfRefusedRoll || !bytes.Contains(talk, []byte("changed since the plan was made: stream late would lose")) {
		t.Errorf("exit %d\n%s", code, talk)
	}
}

func TestStreamHasAnotherLeaderBeforeLameDuckMode(t *testing.T) {
	c := startNATS(t)
	c.printFile(t, rig.Binary(t), "nats")
	p := c.awaitPlan(t)
	successor, leader := p.Nodes[0].Node, p.Nodes[len(p.Nodes)-1].Node

	code, _, talk := c.tidal(t, "roll", "--yes", "--settle", "1s", "--only", leader)
	handover := fmt.Sprintf("it has handed over its leadership to %s\n", successor)
	if code != 0 || !bytes.Contains(talk, []byte(handover)) {
		t.Fatalf("exit %d\n%s", code, talk)
	}

	log, err := os.ReadFile(c.All[slices.IndexFunc(c.All, func(s *service) bool { return s.ID == leader })].Log)
	if err != nil || !bytes.Contains(log, []byte(c.drainMark)) {
		t.Errorf("the server has not entered lame duck mode: %v", err)
	}
}
