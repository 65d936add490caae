package etcd_test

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

func TestEtcdSwitchesOverAndTakesBack(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c, ports := startHealthyEtcd(t)

	program := rig.Foreign(t, "etcdctl")
	etcdctl := func(nodes []*foreign.Service, args ...string) ([]byte, error) {
		var endpoints []string
		for _, node := range nodes {
			endpoints = append(endpoints, net.JoinHostPort(node.Host, ports[0]))
		}
		return exec.Command(program, append(args, "--command-timeout=3s", "--endpoints="+strings.Join(endpoints, ","))...).Output()
	}

	leads := func(node *foreign.Service) bool {
		status, _ := etcdctl([]*foreign.Service{node}, "endpoint", "status")
		return strings.Contains(string(status), ", true, false, ") // The columns are "is leader" and "is learner".
	}

	switchovers := healthy.Switchovers{
		Services:  c,
		Flags:     []string{"--profile=etcd", "--set=port=" + ports[0]},
		Leader:    func() *foreign.Service { return healthy.OnlyNode(c.All, leads) },
		Successor: healthy.NextNode(c.All),
		Write: func() error {
			_, err := etcdctl(c.All, "put", "counter", "x")
			return err
		},
		Count: func() (int, error) {
			var answer struct {
				Keys [1]struct {
					Version int `json:"version"`
				} `json:"kvs"`
			}
			text, err := etcdctl(c.All, "get", "counter", "--write-out=json")
			if err == nil {
				err = json.Unmarshal(text, &answer)
			}
			return answer.Keys[0].Version, err
		},
		Break: func(node *foreign.Service) string { return fmt.Sprintf("kill -s STOP %d", node.PID()) },
		Mend:  func(node *foreign.Service) { _ = node.Process().Signal(syscall.SIGCONT) },
	}
	switchovers.Check(t)
	switchovers.ReaderOfPage(t).FollowPage("systems/switchover.md", "Switch over")
}
