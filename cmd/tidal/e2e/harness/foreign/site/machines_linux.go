package site

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// Machines are the servers of a cluster. A real sshd leads to a stand-in for systemctl, which accepts only the exact
// commands of the profiles.
type Machines struct {
	*foreign.Services

	unit string
	sshd *foreign.SSHD
	// describesUnits is set once the stand-in also answers questions about the files of a unit.
	describesUnits atomic.Bool
}

// NewMachines starts the sshd of n machines, each with one systemd unit of that name. It starts no server.
func NewMachines(t *testing.T, unit string, n int) *Machines {
	t.Helper()
	c := &Machines{Services: foreign.NewServices(t, n), unit: unit}

	var hosts []string
	for _, s := range c.All {
		hosts = append(hosts, s.Host)
	}

	control := httptest.NewServer(c)
	t.Cleanup(control.Close)
	c.sshd = foreign.StartSSHD(t, hosts, "#!/bin/sh\nwords=$*\nset -- $SSH_CONNECTION\nexec curl -sS --fail-with-body -d \"$words\" "+control.URL+"/$3\n")
	return c
}

// ServeHTTP runs the systemctl command in the body for the host in the path.
func (c *Machines) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	words, _ := io.ReadAll(r.Body)
	s := c.All[slices.IndexFunc(c.All, func(s *foreign.Service) bool { return r.URL.Path == "/"+s.Host })]
	if c.describesUnits.Load() && c.describeUnit(w, s, string(words)) {
		return
	}

	switch command, _ := strings.CutSuffix(string(words), " "+c.unit); command {
	case "restart", "start":
		if command == "restart" {
			s.Stop()
		}
		if s.PID() != 0 {
			return
		}
		if err := s.Start(); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	case "kill --kill-who=main --signal=SIGUSR2":
		_ = s.Process().Signal(syscall.SIGUSR2)
	case "kill --kill-who=main --signal=SIGHUP":
		_ = s.Process().Signal(syscall.SIGHUP)
	case "kill --kill-who=main --signal=SIGHUP pgbouncer":
		_ = s.Pooler.Process().Signal(syscall.SIGHUP)
	case "show --property=MainPID --value", "show --property=MainPID --value --":
		fmt.Fprintln(w, s.PID())
	case "show --property=LoadState --property=ActiveState":
		fmt.Fprintln(w, "LoadState=loaded\nActiveState=active")
	default:
		http.Error(w, "Unknown operation: "+string(words), http.StatusBadRequest)
	}
}

// Starts returns how often each service was started.
func (c *Machines) Starts() (all []int) {
	for _, s := range c.All {
		all = append(all, s.Starts())
	}
	return all
}

// HTTPS sends a request with the client certificate, and fails unless it is answered with 200.
func (c *Machines) HTTPS(method, address, body string) error {
	req, err := http.NewRequest(method, "https://"+address, strings.NewReader(body))
	if err != nil {
		return err
	}
	res, err := (&http.Client{Timeout: requestLimit, Transport: &http.Transport{TLSClientConfig: c.TLS.Clone(), DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", address, res.Status, bytes.TrimSpace(text))
	}
	return err
}

// secure makes the TLS handshake on a connection to a host.
func (c *Machines) secure(raw net.Conn, host string) (net.Conn, error) {
	conf := c.TLS.Clone()
	conf.ServerName = host
	conn := tls.Client(raw, conf)
	if err := cmp.Or(conn.SetDeadline(time.Now().Add(requestLimit)), conn.Handshake()); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return conn, nil
}

// ShareSSHConnections saves the CPU time of hundreds of logins.
func (c *Machines) ShareSSHConnections(t *testing.T) {
	t.Helper()
	path := filepath.Join(c.sshd.Dir, "ssh_config")
	foreign.WriteFile(t, path, foreign.ReadFile(t, path)+"ControlMaster auto\nControlPersist 60\nControlPath "+c.Dir+"/ssh-%h\n", 0o600)
	t.Cleanup(func() {
		for _, s := range c.All {
			_ = rig.Run(filepath.Join(c.sshd.Dir, "local", "ssh"), "-O", "exit", s.Host) // It may have ended already.
		}
	})
}
