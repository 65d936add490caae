package interop_test

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// service is a server of another system, on a loopback address of its own.
type service struct {
	id, host string
	argv     []string
	user     *syscall.Credential // nil: ours
	log      string
	pooler   *service // It is the PgBouncer on the same host, or nil.

	mu     sync.Mutex
	last   *harness.Process
	starts int
}

func (s *service) start() error {
	cmd := exec.Command(s.argv[0], s.argv[1:]...)
	cmd.Dir = filepath.Dir(s.log)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Credential: s.user} // Patroni must stop its PostgreSQL
	process, err := harness.Start(cmd, s.log)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = process
	s.starts++
	return nil
}

func (s *service) process() *harness.Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// pid returns the id of the process, or 0 after its exit.
func (s *service) pid() int {
	if p := s.process(); p.Running() {
		return p.PID()
	}
	return 0
}

// stop stops the process as systemd does, which kills one that is late.
func (s *service) stop() { _ = s.process().Stop(syscall.SIGTERM, 90*time.Second) }

// services are the servers of a cluster, with certificates from `tidal certs`. A real sshd leads to a
// stand-in for systemctl, which accepts only the exact commands of the profiles.
type services struct {
	dir, certs string
	tlsDir     string // This folder, with {node} in its path, has the copies that a server reads.
	unit       string
	all        []*service
	tls        *tls.Config
	sshd       *sshd
}

func newServices(t *testing.T, unit string, n int) *services {
	t.Helper()
	dir, err := os.MkdirTemp("", "tidal-interop-") //nolint:usetesting // unlike t.TempDir, open to the user of PostgreSQL
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err = os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	c := &services{dir: dir, certs: filepath.Join(dir, "certs"), unit: unit}
	var hosts, nodes []string
	for i := range n {
		s := &service{id: string(rune('a' + i)), host: fmt.Sprintf("127.0.0.%d", 11+i)}
		s.log = filepath.Join(dir, s.id+".log")
		c.all = append(c.all, s)
		hosts = append(hosts, s.host)
		nodes = append(nodes, s.id+"="+s.host)
	}
	rig.GenerateCerts(t, c.certs, "prod", nodes...)
	c.tlsDir = filepath.Join(dir, "tls", "{node}")
	for _, s := range c.all {
		issued := harness.Certs(c.certs).Node(s.id)
		ca, _, _ := c.files(s)
		if err = rig.Run("install", "-D", "-m", "600", "-t", filepath.Dir(ca), issued.CA, issued.Cert, issued.Key); err != nil {
			t.Fatal(err)
		}
	}
	c.tls = rig.AdminTLS(t, c.certs)
	control := httptest.NewServer(c)
	t.Cleanup(control.Close)
	c.sshd = startSSHD(t, hosts, "#!/bin/sh\nwords=$*\nset -- $SSH_CONNECTION\nexec curl -sS --fail-with-body -d \"$words\" "+control.URL+"/$3\n")
	return c
}

// ServeHTTP runs the systemctl command in the body for the host in the path.
func (c *services) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	words, _ := io.ReadAll(r.Body)
	s := c.all[slices.IndexFunc(c.all, func(s *service) bool { return r.URL.Path == "/"+s.host })]
	switch command, _ := strings.CutSuffix(string(words), " "+c.unit); command {
	case "restart", "start":
		if command == "restart" {
			s.stop()
		}
		if s.pid() != 0 {
			return
		}
		if err := s.start(); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	case "kill --kill-who=main --signal=SIGUSR2":
		_ = s.process().Signal(syscall.SIGUSR2)
	case "kill --kill-who=main --signal=SIGHUP":
		_ = s.process().Signal(syscall.SIGHUP)
	case "kill --kill-who=main --signal=SIGHUP pgbouncer":
		_ = s.pooler.process().Signal(syscall.SIGHUP)
	case "show --property=MainPID --value":
		fmt.Fprintln(w, s.pid())
	case "show --property=LoadState --property=ActiveState":
		fmt.Fprintln(w, "LoadState=loaded\nActiveState=active")
	default:
		http.Error(w, "Unknown operation: "+string(words), http.StatusBadRequest)
	}
}

// launch starts a service, which ends with the test.
func (*services) launch(t *testing.T, s *service, argv ...string) {
	t.Helper()
	s.argv = argv
	if err := s.start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.stop()
		if t.Failed() {
			t.Logf("log of %s:\n%s", s.id, harness.Tail(s.log, 20))
		}
	})
}

// starts returns how often each service was started.
func (c *services) starts() (all []int) {
	for _, s := range c.all {
		s.mu.Lock()
		all = append(all, s.starts)
		s.mu.Unlock()
	}
	return all
}

// files returns the paths of the trust bundle, and of a node's certificate and key.
func (c *services) files(s *service) (ca, cert, key string) {
	dir := strings.ReplaceAll(c.tlsDir, "{node}", s.id)
	return filepath.Join(dir, "bundle.crt"), filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
}

// https sends a request with the client certificate, and fails unless it is answered with 200.
func (c *services) https(method, address, body string) error {
	req, err := http.NewRequest(method, "https://"+address, strings.NewReader(body))
	if err != nil {
		return err
	}
	res, err := (&http.Client{Timeout: requestLimit, Transport: &http.Transport{TLSClientConfig: c.tls.Clone(), DisableKeepAlives: true}}).Do(req)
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
func (c *services) secure(raw net.Conn, host string) (net.Conn, error) {
	conf := c.tls.Clone()
	conf.ServerName = host
	conn := tls.Client(raw, conf)
	if err := cmp.Or(conn.SetDeadline(time.Now().Add(requestLimit)), conn.Handshake()); err != nil {
		_ = raw.Close()
		return nil, err
	}
	return conn, nil
}

// portsOf reserves n port numbers.
func portsOf(t *testing.T, n int) (ports []string) {
	t.Helper()
	for _, address := range rig.FreePorts(t, n) {
		_, port, _ := net.SplitHostPort(address)
		ports = append(ports, port)
	}
	return ports
}
