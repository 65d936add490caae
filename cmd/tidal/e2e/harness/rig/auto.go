package rig

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

// AutoPatience is long, because only a failure waits for it.
const AutoPatience = 90 * time.Second

// NewAutomatic starts three founders with table t0, and makes their certificates automatic. A fourth node is left to
// JoinByToken.
func NewAutomatic(t *testing.T, life string) *Cluster {
	t.Helper()
	c := NewCluster(t, Options{Nodes: 4, Joiners: 1, Direct: true, LiveTLS: true})
	c.StartAll(t)
	c.CreateTables(t, 1)
	c.Admin(t, 0, "certs auto on --cert-ttl "+life+" --dir "+c.Certs(), "signed by n1, n2, n3")
	return c
}

// TLSDir returns the folder in which a node keeps its automatic certificate.
func (c *Cluster) TLSDir(n *Node) string { return filepath.Join(c.Dir, n.ID+"-tls") }

// Token returns the token in a command's output.
func (c *Cluster) Token(t *testing.T, line string) string {
	t.Helper()
	words := strings.Fields(c.Admin(t, 0, line))
	return words[slices.IndexFunc(words, func(w string) bool { return strings.HasPrefix(w, "tidal1_") })]
}

// Redeem runs a command with a token on stdin.
func (c *Cluster) Redeem(t *testing.T, token string, args ...string) (code int, out string) {
	t.Helper()
	cmd := c.Command(t, args...)
	cmd.Stdin = strings.NewReader(token + "\n")
	b, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Error(err)
		return -1, ""
	}
	return cmd.ProcessState.ExitCode(), string(b)
}

// MustRedeem is like Redeem, and demands an exit code, some words, and that the token is not printed.
func (c *Cluster) MustRedeem(t *testing.T, token string, want int, words string, args ...string) {
	t.Helper()
	if code, out := c.Redeem(t, token, args...); code != want || !strings.Contains(out, words) || strings.Contains(out, token[8:]) {
		t.Fatalf("tidal %s: exit %d, want %d and %q\n%s", strings.Join(args, " "), code, want, words, out)
	}
}

// Enrol gives a writer of the table t0 its folder.
func (c *Cluster) Enrol(t *testing.T, name string) (dir string) {
	t.Helper()
	return c.EnrolWith(t, name, "--table t0")
}

// EnrolWith gives a writer its folder. flags go to `certs token client`.
func (c *Cluster) EnrolWith(t *testing.T, name, flags string) (dir string) {
	t.Helper()
	dir = filepath.Join(c.Dir, name)
	c.MustRedeem(t, c.Token(t, "certs token client "+name+"=writer "+flags), 0, "role/writer/"+name, "certs", "enrol", "-", "--dir", dir)
	return dir
}

// JoinByToken lets `tidal join` write the node's configuration, and starts the node.
func (c *Cluster) JoinByToken(t *testing.T, n *Node) {
	t.Helper()
	if err := os.Remove(n.Config); err != nil {
		t.Fatal(err)
	}
	c.MustRedeem(t, c.Token(t, "certs token node "+n.ID+"="+n.Listen), 0, "has its certificate",
		"join", "-", "--config", n.Config, "--data", filepath.Join(c.Dir, n.ID))
	text, err := os.ReadFile(n.Config)
	if err == nil {
		err = os.WriteFile(n.Config, append(text, "\n[disk]\nballast = \"16MiB\"\nreserve = \"64MiB\"\n"...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.StartAndAwait(t, n)
}

// StartAndAwait starts nodes, and waits until they are healthy.
func (c *Cluster) StartAndAwait(t *testing.T, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		n.Start(t, c.Options.Faults)
	}
	for _, n := range nodes {
		Eventually(t, AutoPatience, func() error { return c.Health(slices.Index(c.Nodes, n)) })
	}
}

// DropFiles deletes the nodes' first certificates, so that no node can fall back on them.
func (c *Cluster) DropFiles(t *testing.T) {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(c.Certs(), "nodes")); err != nil {
		t.Fatal(err)
	}
}

// LeafIn returns the certificate in a folder.
func LeafIn(t *testing.T, dir string) *x509.Certificate {
	t.Helper()
	leaf, err := pki.ReadCert(filepath.Join(dir, "tls.crt"))
	if err != nil {
		t.Fatal(err)
	}
	return leaf
}

// SignerOf returns the node that has signed the certificate in a folder.
func SignerOf(t *testing.T, dir string) string {
	t.Helper()
	return LeafIn(t, dir).Issuer.SerialNumber
}

// AwaitExpiry waits until the certificates in some folders have expired.
func AwaitExpiry(t *testing.T, dirs ...string) {
	t.Helper()
	for _, dir := range dirs {
		end := LeafIn(t, dir).NotAfter.Add(time.Second)
		Eventually(t, AutoPatience, func() error {
			if time.Now().Before(end) {
				return fmt.Errorf("%s is valid until %s", dir, end)
			}
			return nil
		})
	}
}

// AwaitRenewals waits until each folder has had so many new certificates, and calls seen with each.
func AwaitRenewals(t *testing.T, n int, seen func(dir string, leaf *x509.Certificate), dirs ...string) {
	t.Helper()
	serials := map[string][]string{}
	Eventually(t, time.Duration(n)*AutoPatience/2, func() (err error) {
		for _, dir := range dirs {
			if leaf := LeafIn(t, dir); !slices.Contains(serials[dir], pki.Serial(leaf)) {
				serials[dir] = append(serials[dir], pki.Serial(leaf))
				if seen != nil {
					seen(dir, leaf)
				}
			}
			if len(serials[dir]) <= n {
				err = fmt.Errorf("%s has had %d renewals", dir, len(serials[dir])-1)
			}
		}
		return err
	})
}

// AsFolder runs a command with the certificate in a folder.
func (c *Cluster) AsFolder(t *testing.T, dir, line string, nodes ...*Node) (code int, out string) {
	t.Helper()
	args := append(strings.Fields(line), "--ca", dir+"/bundle.crt", "--cert", dir+"/tls.crt", "--key", dir+"/tls.key")
	for _, n := range nodes {
		args = append(args, "--endpoint", "https://"+n.Listen)
	}
	return c.Tidal(t, args...)
}

// MustWriteAs writes a row with the certificate in a folder.
func (c *Cluster) MustWriteAs(t *testing.T, dir string, nodes ...*Node) {
	t.Helper()
	if code, out := c.AsFolder(t, dir, "rows put t0 k v", nodes...); code != 0 {
		t.Fatalf("write as %s: exit %d\n%s", dir, code, out)
	}
}

// Registry returns the cluster's registry of certificates.
func (c *Cluster) Registry(t *testing.T) (r api.Registry) {
	t.Helper()
	Eventually(t, AutoPatience, func() error { return c.GetAny("/v1/certs/registry", &r) })
	return r
}

// PutWithFiles writes a row as curl would: it reads a folder's files, and uses a connection of its own.
func PutWithFiles(dir string, n *Node, key string) error {
	pair, err := tls.LoadX509KeyPair(dir+"/tls.crt", dir+"/tls.key")
	if err != nil {
		return err
	}
	bundle, err := os.ReadFile(dir + "/bundle.crt")
	if err != nil {
		return err
	}
	conf := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
	conf.RootCAs.AppendCertsFromPEM(bundle)
	req, _ := http.NewRequest(http.MethodPut, "https://"+n.Listen+"/v1/tables/t0/rows/"+key, strings.NewReader("v"))
	res, err := (&http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode/100 == 2 {
		return nil
	}
	var p api.Problem
	return errors.Join(fmt.Errorf("status %d", res.StatusCode), json.NewDecoder(res.Body).Decode(&p), errors.New(p.Detail))
}

// AutoLoad is two applications that never retry: a Go client, and a program whose files a daemon renews.
type AutoLoad struct {
	GoDir, FilesDir string
	Reloads         string // file to which --exec adds a line

	stop   func()
	mu     sync.Mutex
	acked  int
	failed []error
}

// StartAutoLoad enrols both applications, and has them write through some nodes.
func (c *Cluster) StartAutoLoad(t *testing.T, nodes ...*Node) *AutoLoad {
	t.Helper()
	l := &AutoLoad{GoDir: c.Enrol(t, "go-app"), FilesDir: c.Enrol(t, "curl-app"), Reloads: filepath.Join(c.Dir, "reloads")}
	daemon := c.Command(t, "certs", "enrol", "--dir", l.FilesDir, "--daemon", "--exec", "echo >>"+l.Reloads)
	var endpoints []string
	for _, n := range nodes {
		endpoints = append(endpoints, "https://"+n.Listen)
	}
	cl, err := client.New(client.Options{Credentials: l.GoDir, Endpoints: endpoints, Once: true})
	if err = errors.Join(err, daemon.Start()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for _, write := range []func(i int) error{
		func(i int) error { return PutWithFiles(l.FilesDir, nodes[i%len(nodes)], "curl"+strconv.Itoa(i)) },
		func(i int) error {
			_, putErr := cl.Put(context.Background(), "t0", "go"+strconv.Itoa(i), nil, client.WriteOptions{})
			return putErr
		},
	} {
		writers.Go(func() {
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()
			for i := 0; ctx.Err() == nil; i++ {
				l.record(write(i))
				<-tick.C
			}
		})
	}
	l.stop = sync.OnceFunc(func() {
		cancel()
		writers.Wait()
		cl.Close()
		if err := errors.Join(daemon.Process.Signal(os.Interrupt), daemon.Wait()); err != nil {
			t.Errorf("the daemon: %v", err)
		}
	})
	t.Cleanup(l.stop)
	return l
}

func (l *AutoLoad) record(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.failed = append(l.failed, fmt.Errorf("%s: %w", time.Now().Format(time.TimeOnly), err))
	} else {
		l.acked++
	}
}

// RefusedNothing stops the load, and fails the test if a write has failed.
func (l *AutoLoad) RefusedNothing(t *testing.T) {
	t.Helper()
	l.stop()
	t.Logf("%d of %d writes failed", len(l.failed), len(l.failed)+l.acked)
	if len(l.failed) > 0 || l.acked == 0 {
		t.Errorf("the first failures: %v", l.failed[:min(len(l.failed), 5)])
	}
}
