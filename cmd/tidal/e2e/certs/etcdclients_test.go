package certs_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/pki"
)

// counterKey is the key that the short calls write, and that the services watch.
const counterKey = "counter"

// service is a long-lived client of etcd's API, with a watch, a lock and a lease.
type service struct {
	name    string
	client  *clientv3.Client
	session *concurrency.Session
	lock    *concurrency.Mutex
	// last is the last value that the watch has delivered. It stops rising after a gap.
	last atomic.Int64
}

// etcdTLS returns the configuration of etcd's own tools. It rereads the certificate for each
// handshake, and reads the bundle only once.
func etcdTLS(t *testing.T, files pki.Files) *tls.Config {
	t.Helper()
	config, err := transport.TLSInfo{TrustedCAFile: files.CA, CertFile: files.Cert, KeyFile: files.Key}.ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	return config
}

// frozenTLS returns the configuration of a program that never rereads a file.
func frozenTLS(t *testing.T, files pki.Files) *tls.Config {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}
	config := etcdTLS(t, files)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	return config
}

func connectEtcd(t *testing.T, c *rig.Cluster, config *tls.Config) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: c.URLs(), TLS: config, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func startService(t *testing.T, c *rig.Cluster, name string, config *tls.Config) *service {
	t.Helper()
	s := &service{name: name, client: connectEtcd(t, c, config)}
	t.Cleanup(func() { _ = s.client.Close() }) // The test may have closed it.

	var err error
	if s.session, err = concurrency.NewSession(s.client, concurrency.WithTTL(20)); err != nil {
		t.Fatal(err)
	}
	s.lock = concurrency.NewMutex(s.session, "/locks/"+name)
	if err = s.lock.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}

	changes := s.client.Watch(t.Context(), counterKey, clientv3.WithRev(s.lock.Header().Revision))
	go func() { // It ends with the client.
		for response := range changes {
			for _, event := range response.Events {
				value, _ := strconv.ParseInt(string(event.Kv.Value), 10, 64) // Any other text is a gap.
				s.last.CompareAndSwap(value-1, value)
			}
		}
	}()
	return s
}

// requireIntact requires that the service has seen every value up to written, and has its lease and its lock.
func (s *service) requireIntact(t *testing.T, written int64) {
	t.Helper()
	rig.Eventually(t, rig.Patience, func() error {
		if last := s.last.Load(); last != written {
			return fmt.Errorf("the watch of %s has stopped at %d of %d changes", s.name, last, written)
		}
		return nil
	})

	select {
	case <-s.session.Done():
		t.Fatalf("%s has lost its lease", s.name)
	default:
	}

	ctx, cancel := context.WithTimeout(t.Context(), rig.Patience)
	defer cancel()
	owned, err := s.client.Txn(ctx).If(s.lock.IsOwner()).Commit()
	if err != nil || !owned.Succeeded {
		t.Fatalf("%s has lost its lock: %v", s.name, err)
	}
}

// shortCall writes a value on a connection of its own, with the files as they are now.
func shortCall(t *testing.T, c *rig.Cluster, files pki.Files, value int64) {
	t.Helper()
	client := connectEtcd(t, c, etcdTLS(t, files))
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), rig.Patience)
	defer cancel()
	if _, err := client.Put(ctx, counterKey, strconv.FormatInt(value, 10)); err != nil {
		t.Fatalf("a short call with %s: %v", files.Cert, err)
	}
}

func TestRotationKeepsWatchesLocksAndLeasesOfLongLivedEtcdClients(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true, LiveTLS: true})
	startWithCopies(t, c)
	c.Exits(t, 0, c.AsAdmin("tables", "create", "etcd", "--history", "1h"))
	c.Exits(t, 0, []string{"certs", "issue", "client", "frozen=writer", "rereading=writer", "--dir", c.Certs()})
	c.Admin(t, 0, "access grant frozen=writer --table etcd")
	c.Admin(t, 0, "access grant rereading=writer --table etcd")
	frozenFiles := c.CopyLeaf(t, "clients/frozen", t.TempDir())
	rereadingFiles := c.CopyLeaf(t, "clients/rereading", t.TempDir())
	frozen := startService(t, c, "frozen", frozenTLS(t, frozenFiles))
	rereading := startService(t, c, "rereading", etcdTLS(t, rereadingFiles))

	// Short calls of both clients precede each run of the command.
	var written int64
	callBoth := func() {
		for _, files := range []pki.Files{frozenFiles, rereadingFiles} {
			written++
			shortCall(t, c, files, written)
		}
	}
	rotateUntil := func(timeout, says string) {
		rig.Eventually(t, 5*time.Minute, func() error {
			callBoth()
			code, output := c.Tidal(t, c.AsAdmin("certs", "rotate", "--timeout", timeout)...)
			isExpected := strings.Contains(output, says)
			if code != 8 && !isExpected {
				t.Fatalf("exit %d without %q:\n%s", code, says, output)
			}
			if !isExpected {
				return fmt.Errorf("the rotation does not say %q:\n%s", says, output)
			}
			return nil
		})
	}

	rotateUntil("3s", "paused in phase issue")
	c.CopyLeaf(t, "clients/frozen", filepath.Dir(frozenFiles.Cert))
	c.CopyLeaf(t, "clients/rereading", filepath.Dir(rereadingFiles.Cert))

	// The short calls now use the new files, and must not hide the service beside them.
	callBoth()
	c.Exits(t, 8, c.AsAdmin("certs", "rotate", "--timeout", "10s"), "paused in phase issue", "client frozen still shows its old certificate on ")
	frozen.requireIntact(t, written)
	if err := frozen.client.Close(); err != nil {
		t.Fatal(err)
	}

	// The other service is never restarted, and so never learns of the new root.
	rotateUntil("20s", "done: the new root is trusted alone")
	callBoth()
	rereading.requireIntact(t, written)
	c.Exits(t, 0, c.AsAdmin("certs", "check"))
}

func TestRefusedClientIsAFindingUntilItHasItsFiles(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true, LiveTLS: true})
	startWithCopies(t, c)
	cron := c.NewClient(t, "cron")
	stranger := c.NewClient(t, "never-seen")
	if err := c.AskOnce(cron); err != nil {
		t.Fatal(err)
	}
	c.Exits(t, 0, c.AsAdmin("certs", "rotate", "--force"))

	if c.AskOnce(stranger) == nil || c.AskOnce(cron) == nil {
		t.Fatal("a certificate of the old authority is accepted")
	}
	const finding = "client cron at 127.0.0.1: its certificate is refused by node n1, because its authority is not trusted"
	rig.Eventually(t, rig.Patience, func() error { // The client can learn of a refusal before the node records it.
		if count := len(c.Local(t, 0).RefusedHandshakes); count < 2 {
			return fmt.Errorf("the node lists %d refusals", count)
		}
		return nil
	})
	c.Exits(t, 10, c.AsAdmin("status"), finding)
	c.Exits(t, 10, c.AsAdmin("certs", "check"), finding)

	if err := c.AskOnce(c.CopyLeaf(t, "clients/cron", filepath.Dir(cron.Cert))); err != nil {
		t.Fatal(err)
	}
	c.Exits(t, 0, c.AsAdmin("status"))
	c.Exits(t, 0, c.AsAdmin("certs", "check"))
}
