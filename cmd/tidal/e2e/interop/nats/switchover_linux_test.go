package nats_test

import (
	"encoding/json"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/healthy"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestNATSSwitchesOverAndTakesBack(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c, ports := startHealthyNATS(t)

	var servers []string
	for _, node := range c.All {
		servers = append(servers, net.JoinHostPort(node.Host, ports[0]))
	}
	program := rig.Foreign(t, "nats")
	nats := func(args ...string) ([]byte, error) {
		return exec.Command(program, append(args, "--no-context", "--timeout=3s", "--server="+strings.Join(servers, ","))...).Output()
	}
	rig.Eventually(t, healthy.Patience, func() error {
		_, err := nats("stream", "add", "orders", "--subjects=orders.*", "--replicas=3", "--defaults")
		return err
	})

	var stream struct {
		Cluster struct {
			Leader string `json:"leader"`
		} `json:"cluster"`
	}
	leader := func() *foreign.Service {
		rig.Eventually(t, healthy.Patience, func() error {
			text, err := nats("stream", "info", "orders", "--json")
			if err != nil {
				return err
			}
			return json.Unmarshal(text, &stream)
		})
		return healthy.OnlyNode(c.All, func(node *foreign.Service) bool { return node.ID == stream.Cluster.Leader })
	}

	switchovers := healthy.Switchovers{
		Services:  c,
		Flags:     []string{"--profile=nats", "--set=port=" + ports[0], "--set=monitor_port=" + ports[1], "--set=canary_subject=orders.canary"},
		Leader:    leader,
		Successor: healthy.NextNode(c.All),
		Write: func() error {
			answer, err := nats("request", "orders.new", "x", "--raw")
			if err == nil && (!strings.Contains(string(answer), `"seq"`) || strings.Contains(string(answer), `"error"`)) {
				return fmt.Errorf("the answer is %q", answer)
			}
			return err
		},
		Count: func() (int, error) {
			var counts map[string]int
			text, err := nats("stream", "subjects", "orders", "--json")
			if err == nil {
				err = json.Unmarshal(text, &counts)
			}
			return counts["orders.new"], err
		},
		Break: func(node *foreign.Service) string { return fmt.Sprintf("kill -s STOP %d", node.PID()) },
		Mend:  func(node *foreign.Service) { _ = node.Process().Signal(syscall.SIGCONT) },
	}
	switchovers.Check(t)
}
