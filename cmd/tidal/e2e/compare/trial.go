package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	nodes    = 3 // of a cluster, unless its scenario says otherwise
	patience = 5 * time.Minute
)

// trial is one run of a scenario on one store. It owns a folder, the certificates in it, and processes.
type trial struct {
	*settings

	scenario, store string
	results         *results

	folder    string
	tls       *tls.Config // of the client admin
	addrs     []string    // for clients, by node
	servers   []int       // the pids of the store
	processes []*exec.Cmd
}

// run calls measure, and then ends the processes and removes the folder.
func (t *trial) run(ctx context.Context, measure func(context.Context, *trial) error) (err error) {
	if t.folder, err = os.MkdirTemp(t.dir, "compare-"); err != nil {
		return err
	}
	defer func() {
		for _, p := range t.processes {
			_ = p.Process.Kill() // it may have exited
			_ = p.Wait()
		}
		_ = os.RemoveAll(t.folder)
		syscall.Sync() // the next trial must not wait for this one's deletions
	}()
	if err = t.issueCertificates(ctx); err != nil {
		return err
	}
	err = measure(ctx, t)
	if err != nil || t.store != etcd {
		return err
	}
	return t.reportEtcdWarnings()
}

func name(node int) string { return fmt.Sprintf("n%d", node) }

func (t *trial) path(parts ...string) string {
	return filepath.Join(append([]string{t.folder}, parts...)...)
}

func (t *trial) program(name string) string { return filepath.Join(t.programs, name) }

func (t *trial) urls() (all []string) {
	for _, a := range t.addrs {
		all = append(all, "https://"+a)
	}
	return all
}

// files are the paths of the trust bundle, a certificate and its key.
type files struct{ ca, cert, key string }

func (t *trial) filesOf(kind, name string) files {
	return files{t.path("certs", "bundle.crt"), t.path("certs", kind, name, "tls.crt"), t.path("certs", kind, name, "tls.key")}
}

func (t *trial) nodeFiles(node int) files { return t.filesOf("nodes", name(node)) }
func (t *trial) clientFiles() files       { return t.filesOf("clients", "admin") }

// issueCertificates makes the certificates of a client, the nodes, and one more node that may join.
func (t *trial) issueCertificates(ctx context.Context) error {
	args := []string{"certs", "gen", "--dir", t.path("certs"), "--cluster", "compare"}
	for i := range nodes + 1 {
		args = append(args, "--node", name(i)+"=127.0.0.1")
	}
	if _, err := output(ctx, t.tidal, args...); err != nil {
		return err
	}
	f := t.clientFiles()
	bundle, err := os.ReadFile(f.ca)
	if err != nil {
		return err
	}
	pair, err := tls.LoadX509KeyPair(f.cert, f.key)
	t.tls = &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair}, ServerName: "127.0.0.1"}
	t.tls.RootCAs.AppendCertsFromPEM(bundle)
	return err
}

// output runs a program, and returns its stdout.
func output(ctx context.Context, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", filepath.Base(program), err, lastLines(stderr.Bytes()))
	}
	return string(out), err
}

// spawn starts a process that logs to a file, and returns its pid.
func (t *trial) spawn(name, program string, args ...string) (int, error) {
	log, err := os.Create(t.path(name + ".log"))
	if err != nil {
		return 0, err
	}
	defer func() { _ = log.Close() }() // the child has its own descriptor
	cmd := exec.Command(program, args...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	t.processes = append(t.processes, cmd)
	return cmd.Process.Pid, nil
}

// serve starts a node of the store.
func (t *trial) serve(node int, program string, args ...string) error {
	pid, err := t.spawn(name(node), program, args...)
	t.servers = append(t.servers, pid)
	return err
}

// until repeats try until it succeeds. After patience, the error has the end of each log.
func (t *trial) until(ctx context.Context, what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		limited, stop := context.WithTimeout(ctx, timeout)
		err := try(limited)
		stop()
		if err == nil {
			return nil
		}
		if sleep(ctx, 200*time.Millisecond) != nil {
			return fmt.Errorf("wait for %s: %w\n%s", what, err, t.logs())
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (t *trial) logs() string {
	var out strings.Builder
	paths, _ := filepath.Glob(t.path("*.log")) // the pattern is valid
	for _, path := range paths {
		b, _ := os.ReadFile(path) // an unreadable log shows as empty
		fmt.Fprintf(&out, "%s:\n%s\n", filepath.Base(path), lastLines(b))
	}
	return out.String()
}

func lastLines(text []byte) []byte {
	lines := bytes.Split(bytes.TrimSpace(text), []byte("\n"))
	return bytes.Join(lines[max(0, len(lines)-5):], []byte("\n"))
}

// freePorts finds n free loopback addresses below the ephemeral port range.
func freePorts(n int) ([]string, error) {
	var addrs []string
	for range 100 * n {
		ln, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", 20_000+rand.IntN(12_000)))
		if err != nil {
			continue
		}
		defer func() { _ = ln.Close() }() // held until the end, so that the ports are distinct
		addrs = append(addrs, ln.Addr().String())
		if len(addrs) == n {
			return addrs, nil
		}
	}
	return nil, fmt.Errorf("no %d free ports on 127.0.0.1", n)
}
