package valkey_test

import (
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/healthy"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestValkeySwitchesOverAndTakesBack(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c, ports := startHealthyValkey(t)

	program := rig.Foreign(t, "valkey-cli")
	ask := func(node *foreign.Service, words ...string) (string, error) {
		answer, err := exec.Command(program, append([]string{"-e", "-h", node.Host, "-p", ports[0]}, words...)...).Output()
		return strings.TrimSpace(string(answer)), err
	}

	// Any other node redirects a question for the key.
	holdsKey := func(node *foreign.Service) bool {
		_, err := ask(node, "exists", "counter")
		return err == nil
	}

	switchovers := healthy.Switchovers{
		Services: c,
		Flags:    []string{"--profile=valkey", "--set=port=" + ports[0]},
		Leader:   func() *foreign.Service { return healthy.OnlyNode(c.All, holdsKey) },
		Successor: func(leader *foreign.Service) *foreign.Service {
			return healthy.OnlyNode(c.All, func(node *foreign.Service) bool {
				replication, _ := ask(node, "info", "replication")
				return strings.Contains(replication, "master_host:"+leader.Host+"\r")
			})
		},
		Write: func() error {
			_, err := ask(c.All[0], "-c", "incr", "counter")
			return err
		},
		Count: func() (int, error) {
			count, _ := ask(c.All[0], "-c", "get", "counter")
			return strconv.Atoi(count)
		},
		Break: func(node *foreign.Service) string {
			return fmt.Sprintf("%s -h %s -p %s config set min-replicas-to-write 5", program, node.Host, ports[0])
		},
		Mend: func(node *foreign.Service) { _, _ = ask(node, "config", "set", "min-replicas-to-write", "0") },
	}
	switchovers.Check(t)
}
