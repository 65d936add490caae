package process_test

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
)

// service is a server of another system, on a loopback address of its own.
type service struct {
	id, host string
	argv     []string
	user     *syscall.Credential // nil: ours
	log      string

	mu     sync.Mutex
	cmd    *exec.Cmd
	exited chan struct{}
	starts int
}

func (s *service) start() error {
	log, err := os.OpenFile(s.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd, exited := exec.Command(s.argv[0], s.argv[1:]...), make(chan struct{})
	cmd.Stdout, cmd.Stderr, cmd.Dir = log, log, filepath.Dir(s.log)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Credential: s.user} // Patroni must stop its PostgreSQL
	if err = cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait(); close(exited) }()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cmd, s.exited = cmd, exited
	s.starts++
	return nil
}

// signal signals the process if it runs, and returns a channel that is closed at its exit.
func (s *service) signal(sig syscall.Signal) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.cmd.Process.Signal(sig)
	return s.exited
}

// pid returns the id of the process, or 0 after its exit.
func (s *service) pid() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.exited:
		return 0
	default:
		return s.cmd.Process.Pid
	}
}

// stop stops the process as systemd does.
func (s *service) stop() {
	select {
	case <-s.signal(syscall.SIGTERM):
	case <-time.After(90 * time.Second):
		<-s.signal(syscall.SIGKILL)
	}
}

// services are the servers of a cluster, with certificates from `tidal certs`. A real sshd leads to a
// stand-in for systemctl, which accepts only the exact commands of the profiles.
type services struct {
	dir, certs string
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
	gen := exec.Command(binary(t), "certs", "gen", "--dir", c.certs, "--cluster", "prod")
	var hosts []string
	for i := range n {
		s := &service{id: string(rune('a' + i)), host: fmt.Sprintf("127.0.0.%d", 11+i)}
		s.log = filepath.Join(dir, s.id+".log")
		c.all, hosts, gen.Args = append(c.all, s), append(hosts, s.host), append(gen.Args, "--node", s.id+"="+s.host)
	}
	gen.Env = cleanEnv()
	if out, genErr := gen.CombinedOutput(); genErr != nil {
		t.Fatalf("%v\n%s", genErr, out)
	}
	c.tls = adminTLS(t, c.certs)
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
		s.signal(syscall.SIGUSR2)
	case "show --property=MainPID --value":
		fmt.Fprintln(w, s.pid())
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
		if b, _ := os.ReadFile(s.log); t.Failed() {
			t.Logf("log of %s:\n%s", s.id, b[max(0, len(b)-1500):])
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
	leaf := filepath.Join(c.certs, "nodes", s.id, "tls")
	return filepath.Join(c.certs, "bundle.crt"), leaf + ".crt", leaf + ".key"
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
	for _, address := range freePorts(t, n) {
		_, port, _ := net.SplitHostPort(address)
		ports = append(ports, port)
	}
	return ports
}
