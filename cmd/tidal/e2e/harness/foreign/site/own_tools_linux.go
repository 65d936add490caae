package site

import (
	"context"
	"encoding/json"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// OwnView is a node's state according to its system's own tool. The zero value is a node that is gone.
type OwnView struct {
	up, leads bool
	LagMiB    int // Only patronictl tells it.
}

// OutputOf returns what a tool prints within the time of a request, also if it fails.
func OutputOf(argv ...string) []byte {
	ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(harness.Environment(), "REDISCLI_AUTH="+ValkeyPassword)
	out, _ := cmd.Output()
	return out
}

func askEtcdctl(t *testing.T, c *Machines, port string) func(s *foreign.Service) OwnView {
	t.Helper()
	etcdctl := rig.Foreign(t, "etcdctl")
	return func(s *foreign.Service) OwnView {
		ca, cert, key := c.Files(s)
		var answers []struct {
			Status struct {
				Header struct {
					ID uint64 `json:"member_id"`
				}
				Leader uint64
			}
		}
		out := OutputOf(etcdctl, "--cacert", ca, "--cert", cert, "--key", key, "--endpoints", "https://"+net.JoinHostPort(s.Host, port), "-w", "json", "endpoint", "status")
		if json.Unmarshal(out, &answers) != nil || len(answers) == 0 {
			return OwnView{}
		}
		return OwnView{up: true, leads: answers[0].Status.Leader == answers[0].Status.Header.ID}
	}
}

func askNATS(t *testing.T, c *Machines, port string) func(s *foreign.Service) OwnView {
	t.Helper()
	nats := rig.Foreign(t, "nats")
	return func(s *foreign.Service) OwnView {
		ca, cert, key := c.Files(s)
		var stream struct{ Cluster struct{ Leader string } }
		out := OutputOf(nats, "--no-context", "--tlsca", ca, "--tlscert", cert, "--tlskey", key, "--server", net.JoinHostPort(s.Host, port), "stream", "info", "load", "--json")
		err := json.Unmarshal(out, &stream)
		return OwnView{up: err == nil, leads: stream.Cluster.Leader == "server-"+s.ID}
	}
}

func askValkeyCLI(t *testing.T, c *Machines, port string) func(s *foreign.Service) OwnView {
	t.Helper()
	cli := rig.Foreign(t, "valkey-cli")
	return func(s *foreign.Service) OwnView {
		ca, cert, key := c.Files(s)
		role, _, _ := strings.Cut(string(OutputOf(cli, "--tls", "--cacert", ca, "--cert", cert, "--key", key, "-h", s.Host, "-p", port, "role")), "\n")
		return OwnView{up: role == "master" || role == "slave", leads: role == "master"}
	}
}

func askPatronictl(c *Machines) func(s *foreign.Service) OwnView {
	return func(s *foreign.Service) OwnView {
		var members []map[string]any
		_ = json.Unmarshal(OutputOf("patronictl", "-c", filepath.Join(c.Dir, s.ID, "patroni.yml"), "list", "-f", "json"), &members)
		for _, m := range members {
			if m["Member"] == "member-"+s.ID && slices.Contains([]any{"running", "streaming"}, m["State"]) {
				lag, _ := m["Lag in MB"].(float64)
				return OwnView{up: true, leads: m["Role"] == "Leader", LagMiB: int(lag)}
			}
		}
		return OwnView{}
	}
}
