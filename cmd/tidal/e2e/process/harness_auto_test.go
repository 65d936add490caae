package process_test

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

// autoPatience is long, because only a failure waits for it.
const autoPatience = 90 * time.Second

// newAutomatic starts three founders with table t0, and makes their certificates automatic. A fourth node is left to
// joinByToken.
func newAutomatic(t *testing.T, life string) *cluster {
	t.Helper()
	c := newCluster(t, clusterOptions{nodes: 4, joiners: 1, direct: true, liveTLS: true})
	c.startAll(t)
	c.createTables(t, 1)
	c.admin(t, 0, "certs auto on --life "+life+" --dir "+c.certs(), "signed by n1, n2, n3")
	return c
}

func (c *cluster) tlsDir(n *node) string { return filepath.Join(c.dir, n.id+"-tls") }

// token returns the token in a command's output.
func (c *cluster) token(t *testing.T, line string) string {
	t.Helper()
	words := strings.Fields(c.admin(t, 0, line))
	return words[slices.IndexFunc(words, func(w string) bool { return strings.HasPrefix(w, "tidal1_") })]
}

// redeem runs a command with a token on stdin.
func (c *cluster) redeem(t *testing.T, token string, args ...string) (code int, out string) {
	t.Helper()
	cmd := c.command(t, args...)
	cmd.Stdin = strings.NewReader(token + "\n")
	b, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Error(err)
		return -1, ""
	}
	return cmd.ProcessState.ExitCode(), string(b)
}

func (c *cluster) mustRedeem(t *testing.T, token string, want int, words string, args ...string) {
	t.Helper()
	if code, out := c.redeem(t, token, args...); code != want || !strings.Contains(out, words) || strings.Contains(out, token[8:]) {
		t.Fatalf("tidal %s: exit %d, want %d and %q\n%s", strings.Join(args, " "), code, want, words, out)
	}
}

// enrol gives a writer its folder.
func (c *cluster) enrol(t *testing.T, name string) (dir string) {
	t.Helper()
	dir = filepath.Join(c.dir, name)
	c.mustRedeem(t, c.token(t, "certs token client "+name+"=writer"), 0, "role/writer/"+name, "certs", "enrol", "-", "--dir", dir)
	return dir
}

// joinByToken lets `tidal join` write the node's configuration, and starts the node.
func (c *cluster) joinByToken(t *testing.T, n *node) {
	t.Helper()
	if err := os.Remove(n.config); err != nil {
		t.Fatal(err)
	}
	c.mustRedeem(t, c.token(t, "certs token node "+n.id+"="+n.listen), 0, "has its certificate",
		"join", "-", "--config", n.config, "--data", filepath.Join(c.dir, n.id))
	text, err := os.ReadFile(n.config)
	if err == nil {
		err = os.WriteFile(n.config, append(text, "\n[disk]\nballast = \"16MiB\"\nreserve = \"64MiB\"\n"...), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.startAndAwait(t, n)
}

func (c *cluster) startAndAwait(t *testing.T, nodes ...*node) {
	t.Helper()
	for _, n := range nodes {
		n.start(t, c.o.faults)
	}
	for _, n := range nodes {
		eventually(t, autoPatience, func() error { return c.health(slices.Index(c.nodes, n)) })
	}
}

// dropFiles deletes the nodes' first certificates, so that no node can fall back on them.
func (c *cluster) dropFiles(t *testing.T) {
	t.Helper()
	if err := os.RemoveAll(filepath.Join(c.certs(), "nodes")); err != nil {
		t.Fatal(err)
	}
}

func leafIn(t *testing.T, dir string) *x509.Certificate {
	t.Helper()
	leaf, err := pki.ReadCert(filepath.Join(dir, "tls.crt"))
	if err != nil {
		t.Fatal(err)
	}
	return leaf
}

// signerOf returns the node that has signed the certificate in a folder.
func signerOf(t *testing.T, dir string) string {
	t.Helper()
	return leafIn(t, dir).Issuer.SerialNumber
}

func awaitExpiry(t *testing.T, dirs ...string) {
	t.Helper()
	for _, dir := range dirs {
		end := leafIn(t, dir).NotAfter.Add(time.Second)
		eventually(t, autoPatience, func() error {
			if time.Now().Before(end) {
				return fmt.Errorf("%s is valid until %s", dir, end)
			}
			return nil
		})
	}
}

// awaitRenewals waits until each folder has had so many new certificates, and calls seen with each.
func awaitRenewals(t *testing.T, n int, seen func(dir string, leaf *x509.Certificate), dirs ...string) {
	t.Helper()
	serials := map[string][]string{}
	eventually(t, time.Duration(n)*autoPatience/2, func() (err error) {
		for _, dir := range dirs {
			if leaf := leafIn(t, dir); !slices.Contains(serials[dir], pki.Serial(leaf)) {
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

// asFolder runs a command with the certificate in a folder.
func (c *cluster) asFolder(t *testing.T, dir, line string, nodes ...*node) (code int, out string) {
	t.Helper()
	args := append(strings.Fields(line), "--ca", dir+"/bundle.crt", "--cert", dir+"/tls.crt", "--key", dir+"/tls.key")
	for _, n := range nodes {
		args = append(args, "--endpoint", "https://"+n.listen)
	}
	return c.tidal(t, args...)
}

func (c *cluster) mustWriteAs(t *testing.T, dir string, nodes ...*node) {
	t.Helper()
	if code, out := c.asFolder(t, dir, "rows put t0 k v", nodes...); code != 0 {
		t.Fatalf("write as %s: exit %d\n%s", dir, code, out)
	}
}

func (c *cluster) registry(t *testing.T) (r api.Registry) {
	t.Helper()
	eventually(t, autoPatience, func() error { return c.getAny("/v1/certs/registry", &r) })
	return r
}

// putWithFiles writes a row as curl would: it reads a folder's files, and uses a connection of its own.
func putWithFiles(dir string, n *node, key string) error {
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
	req, _ := http.NewRequest(http.MethodPut, "https://"+n.listen+"/v1/tables/t0/rows/"+key, strings.NewReader("v"))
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

// autoLoad is two applications that never retry: a Go client, and a program whose files a daemon renews.
type autoLoad struct {
	goDir, filesDir string
	reloads         string // file to which --exec adds a line

	stop   func()
	mu     sync.Mutex
	acked  int
	failed []error
}

func (c *cluster) startAutoLoad(t *testing.T, nodes ...*node) *autoLoad {
	t.Helper()
	l := &autoLoad{goDir: c.enrol(t, "go-app"), filesDir: c.enrol(t, "curl-app"), reloads: filepath.Join(c.dir, "reloads")}
	daemon := c.command(t, "certs", "enroll", "--dir", l.filesDir, "--daemon", "--exec", "echo >>"+l.reloads)
	var endpoints []string
	for _, n := range nodes {
		endpoints = append(endpoints, "https://"+n.listen)
	}
	cl, err := client.New(client.Options{Credentials: l.goDir, Endpoints: endpoints, Once: true})
	if err = errors.Join(err, daemon.Start()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for _, write := range []func(i int) error{
		func(i int) error { return putWithFiles(l.filesDir, nodes[i%len(nodes)], "curl"+strconv.Itoa(i)) },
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

func (l *autoLoad) record(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.failed = append(l.failed, fmt.Errorf("%s: %w", time.Now().Format(time.TimeOnly), err))
	} else {
		l.acked++
	}
}

func (l *autoLoad) refusedNothing(t *testing.T) {
	t.Helper()
	l.stop()
	t.Logf("%d of %d writes failed", len(l.failed), len(l.failed)+l.acked)
	if len(l.failed) > 0 || l.acked == 0 {
		t.Errorf("the first failures: %v", l.failed[:min(len(l.failed), 5)])
	}
}
