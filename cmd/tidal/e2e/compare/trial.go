package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"tidal/cmd/tidal/e2e/harness"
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

	folder   string
	tls      *tls.Config        // of the client admin
	addrs    []string           // for clients, by node
	webAddrs []string           // of etcd's HTTP, by node
	servers  []*harness.Process // of the store
	cleanups []func()
}

// run calls measure, and then ends the processes and removes the folder.
func (t *trial) run(ctx context.Context, measure func(context.Context, *trial) error) (err error) {
	if t.folder, err = os.MkdirTemp(t.dir, "compare-"); err != nil {
		return err
	}
	defer func() {
		for _, cleanup := range slices.Backward(t.cleanups) {
			cleanup()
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

func (t *trial) onEnd(cleanup func()) { t.cleanups = append(t.cleanups, cleanup) }

func (t *trial) freePorts(n int) ([]string, error) { return harness.ReservePorts(n, t.onEnd) }

func (t *trial) certs() harness.Certs             { return harness.Certs(t.path("certs")) }
func (t *trial) nodeFiles(node int) harness.Files { return t.certs().Node(name(node)) }
func (t *trial) clientFiles() harness.Files       { return t.certs().Client("admin") }

// issueCertificates makes the certificates of a client, the nodes, and one more node that may join.
func (t *trial) issueCertificates(ctx context.Context) (err error) {
	var hosts []string
	for i := range nodes + 1 {
		hosts = append(hosts, name(i)+"=127.0.0.1")
	}
	if err = t.certs().Generate(ctx, t.tidal, "compare", hosts); err != nil {
		return err
	}
	if t.tls, err = t.clientFiles().ClientTLS(); err != nil {
		return err
	}
	t.tls.ServerName = "127.0.0.1"
	return nil
}

// spawn starts a process that ends with the trial.
func (t *trial) spawn(name, program string, args ...string) (*harness.Process, error) {
	p, err := harness.Start(exec.Command(program, args...), t.path(name+".log"))
	t.onEnd(p.Kill)
	return p, err
}

// serve starts a node of the store.
func (t *trial) serve(node int, program string, args ...string) error {
	p, err := t.spawn(name(node), program, args...)
	if err == nil {
		t.servers = append(t.servers, p)
	}
	return err
}

// until repeats try until it succeeds. After patience, the error has the end of each log.
func (t *trial) until(ctx context.Context, what string, try func(context.Context) error) error {
	err := harness.Poll(ctx, patience, 200*time.Millisecond, func() error {
		limited, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return try(limited)
	})
	if err != nil {
		return fmt.Errorf("wait for %s: %w\n%s", what, err, t.logs())
	}
	return nil
}

func (t *trial) logs() string {
	var out strings.Builder
	paths, _ := filepath.Glob(t.path("*.log")) // the pattern is valid
	for _, path := range paths {
		fmt.Fprintf(&out, "%s:\n%s\n", filepath.Base(path), harness.Tail(path, 5))
	}
	return out.String()
}
