package valkey_test

// This file stands in for hosts that run several nodes of Valkey, and for the ssh that leads to them. A host is a network
// namespace, because tidal refuses to reboot this machine. No command that tidal sends over ssh is ever run.

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	valkeyHostCount = 3

	// These are the events in the history of a host.
	hostWasPatched  = "patch"
	hostWasRebooted = "reboot"
)

// standInForSSH posts its command to the URL of the host. The answer is an exit code, a space and the output.
const standInForSSH = `#!/bin/sh
while [ "$1" != -- ]; do shift || exit 255; done
host=$2
shift 2
answer=$(curl -q -fsS --noproxy 127.0.0.1 --data-raw "$*" "%s/$host") || exit 255
echo "${answer#* }"
exit "${answer%%%% *}"
`

// valkeyHost is a machine with two nodes, each of which is the systemd unit valkey-server@ID.
type valkeyHost struct {
	address string
	nodes   []*foreign.Service
	cluster *valkeyCluster

	// rebooting has the reboot that is under way, if there is one.
	rebooting sync.WaitGroup

	mu      sync.Mutex
	isDown  bool
	history []string
}

// startValkeyHosts launches the nodes a and b on the first host, c and d on the second, and e and f on the third.
func startValkeyHosts(t *testing.T, program string) (*valkeyCluster, []*valkeyHost) {
	t.Helper()

	network := rig.NewNetwork(t, valkeyHostCount)
	cluster := newValkeyCluster(t)

	var hosts []*valkeyHost
	for index := range valkeyHostCount {
		host := &valkeyHost{address: network.Address(index), cluster: cluster}
		command := slices.Concat(network.Enter(index), []string{program}, noPersistence.flags())

		for _, ports := range []valkeyPorts{{client: "7000", bus: "17000"}, {client: "7001", bus: "17001"}} {
			host.nodes = append(host.nodes, cluster.launchNode(t, host.address, ports, command))
		}
		hosts = append(hosts, host)
	}

	return cluster, hosts
}

// installStandInForSSH writes a program ssh into a folder.
func installStandInForSSH(t *testing.T, dir string, hosts []*valkeyHost) {
	t.Helper()
	rig.Need(t, "curl")

	routes := http.NewServeMux()
	for _, host := range hosts {
		routes.HandleFunc("POST /"+host.address, func(response http.ResponseWriter, request *http.Request) {
			command, err := io.ReadAll(request.Body)
			if err != nil {
				t.Errorf("read a command for host %s: %v", host.address, err)
			}

			exitCode, output := host.answer(t, string(command))
			fmt.Fprintf(response, "%d %s", exitCode, output)
		})

		t.Cleanup(host.rebooting.Wait)
	}

	server := httptest.NewServer(routes)
	t.Cleanup(server.Close)

	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	foreign.WriteFile(t, filepath.Join(dir, "ssh"), fmt.Sprintf(standInForSSH, server.URL), 0o700)
}

// answer does what the host would do for a command over ssh.
func (h *valkeyHost) answer(t *testing.T, command string) (exitCode int, output string) {
	t.Helper()
	const (
		exitOfSSH          = 255
		exitOfScriptForYes = 10
		exitOfScriptForNo  = 11
	)

	h.mu.Lock()
	defer h.mu.Unlock()

	if h.isDown {
		return exitOfSSH, "ssh: connect to host " + h.address + " port 22: Connection refused"
	}

	asksWhetherUnitIsEnabled := func(node *foreign.Service) bool { return command == "systemctl is-enabled valkey-server@"+node.ID }
	restarted := slices.IndexFunc(h.nodes, func(node *foreign.Service) bool { return command == "sudo -n systemctl restart valkey-server@"+node.ID })

	switch {
	case command == "true" || command == "sudo -n true":
		return 0, ""
	case slices.ContainsFunc(h.nodes, asksWhetherUnitIsEnabled):
		return 0, "enabled"
	case strings.Contains(command, "' sh download "):
		return 0, ""
	case strings.Contains(command, "' sh install "):
		h.history = append(h.history, hostWasPatched)
		return 0, ""
	case strings.Contains(command, "apt-daily-upgrade"), strings.Contains(command, "if is_patching; then exit 10; else"):
		return exitOfScriptForNo, ""
	case strings.Contains(command, "findmnt"):
		return exitOfScriptForYes, ""
	case strings.Contains(command, "df -k"):
		return exitOfScriptForYes, "ext4 1000000 1000 1000"
	case strings.Contains(command, "PrivateTmp"):
		return 0, "LoadState=loaded\nPrivateTmp=no"
	case strings.Contains(command, "--simulate"), strings.Contains(command, "reboot-required"), strings.Contains(command, "dpkg-query"):
		return exitOfScriptForYes, ""
	case strings.Contains(command, "ip_local_port_range"): // The hosts have no further listeners.
		return exitOfScriptForYes, "random 32768 60999"
	case strings.HasPrefix(command, "sudo -n systemctl show "):
		return 0, "LoadState=loaded\nActiveState=active"
	case restarted >= 0:
		h.nodes[restarted].Stop()
		if err := h.nodes[restarted].Start(); err != nil {
			return 1, err.Error()
		}
		return 0, ""
	case command == "sudo systemctl reboot":
		h.history = append(h.history, hostWasRebooted)
		h.isDown = true
		h.rebooting.Go(func() { h.reboot(t) })
		return 0, ""
	}

	t.Errorf("host %s does not expect the command %q", h.address, command)
	return 1, "unexpected command"
}

// reboot stops both nodes side by side, as systemd does. It starts them once all their peers have missed them.
func (h *valkeyHost) reboot(t *testing.T) {
	t.Helper()

	var stopping sync.WaitGroup
	peers := h.cluster.All
	for _, node := range h.nodes {
		stopping.Go(node.Stop)
		peers = nodesWithout(peers, node)
	}
	stopping.Wait()

	for _, node := range h.nodes {
		if err := damaged.PollSlowly(damaged.OutageLimit, func() error { return h.cluster.checkFlag(peers, node, "fail") }); err != nil {
			t.Errorf("while host %s is down: %v", h.address, err)
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()

	h.isDown = false
	for _, node := range h.nodes {
		if err := node.Start(); err != nil {
			t.Errorf("start node %s: %v", node.ID, err)
		}
	}
}

// events returns the patches and reboots so far, in their order.
func (h *valkeyHost) events() []string {
	h.mu.Lock()
	defer h.mu.Unlock()

	return slices.Clone(h.history)
}
