package fleet

import (
	"context"
	"crypto/tls"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"tidal/cmd/tidal/e2e/harness"
)

// Transport is the kind of connection between clients and servers.
type Transport uint8

// The transports.
const (
	Plaintext Transport = iota
	MutualTLS
)

// Names of the members. A cluster starts with the founders. It can gain the joiners, and then lose the leavers.
var (
	founders = []string{"a", "b", "c"}
	joiners  = []string{"d", "e"}
	leavers  = []string{"a", "b"}
	all      = []string{"a", "b", "c", "d", "e"}
)

// Site is the common part of clusters of tidal and of etcd: addresses, certificates and processes.
type Site struct {
	Dir string

	t         *testing.T
	transport Transport
	addresses map[string]string
	members   []string
	processes map[string]*Process
}

func newSite(t *testing.T, tr Transport) *Site {
	t.Helper()
	s := &Site{Dir: Folder(t), t: t, transport: tr, addresses: map[string]string{}, processes: map[string]*Process{}}
	for _, name := range all {
		s.addresses[name] = Address(t)
	}
	if tr == MutualTLS {
		nodes := mapped(all, func(name string) string { return name + "=localhost" })
		Must(t, s.certs().Generate(t.Context(), Binary(t), "test", nodes, "--client", "app=writer"))
	}
	return s
}

func (s *Site) certs() harness.Certs { return harness.Certs(filepath.Join(s.Dir, "certs")) }

// ifTLS returns files, or none in plaintext.
func (s *Site) ifTLS(files harness.Files) harness.Files {
	if s.transport == Plaintext {
		return harness.Files{}
	}
	return files
}

// ClientFiles returns the certificates of a client with the role writer.
func (s *Site) ClientFiles() harness.Files { return s.certs().Client("app") }

// ServerFiles returns certificates for another server on loopback.
func (s *Site) ServerFiles() harness.Files { return s.certs().Node("c") }

// ClientTLS returns the configuration for ClientFiles, or nil in plaintext.
func (s *Site) ClientTLS() *tls.Config {
	if s.transport == Plaintext {
		return nil
	}
	conf, err := s.ClientFiles().ClientTLS()
	Must(s.t, err)
	return conf
}

func (s *Site) url(name string) string {
	if s.transport == Plaintext {
		return "http://" + s.addresses[name]
	}
	return "https://" + s.addresses[name]
}

func mapped(names []string, f func(string) string) (out []string) {
	for _, name := range names {
		out = append(out, f(name))
	}
	return out
}

// Members returns the names of the current members.
func (s *Site) Members() []string { return s.members }

// URLs returns the URLs of the current members.
func (s *Site) URLs() []string { return mapped(s.members, s.url) }

// AllURLs also has the URLs of the members that join later.
func (s *Site) AllURLs() []string { return mapped(all, s.url) }

// Addresses returns HOST:PORT of the current members.
func (s *Site) Addresses() []string {
	return mapped(s.members, func(name string) string { return s.addresses[name] })
}

// Process returns the process of a member.
func (s *Site) Process(name string) *Process { return s.processes[name] }

// Config returns a configuration of etcd's Go client with its default behaviour.
func (s *Site) Config(urls ...string) clientv3.Config {
	return clientv3.Config{Endpoints: urls, TLS: s.ClientTLS(), Logger: zap.NewNop()}
}

// Client returns a client, which is closed when the test ends.
func (s *Site) Client(urls ...string) *clientv3.Client {
	c, err := clientv3.New(s.Config(urls...))
	Must(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

// awaitRead waits until a member answers a linearizable read.
func (s *Site) awaitRead(name string) {
	s.t.Helper()
	Await(s.t, "a read through "+name, func(ctx context.Context) error {
		c, err := clientv3.New(s.Config(s.url(name)))
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Get(ctx, "health")
		return err
	})
}

func (s *Site) killEach(awaitReady func(name string)) {
	s.t.Helper()
	for _, name := range s.members {
		s.processes[name].Stop(syscall.SIGKILL)
		<-time.After(Soak)
		s.processes[name].Start()
		awaitReady(name)
		<-time.After(Soak)
	}
}

// renewFiles replaces the keys and certificates of all members.
func (s *Site) renewFiles() {
	s.t.Helper()
	names := mapped(s.members, func(name string) string { return "node/" + name })
	Run(s.t, append([]string{Binary(s.t), "certs", "renew", "--dir", string(s.certs()), "--rekey"}, names...)...)
}
