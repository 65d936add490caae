package foreign

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// Services are the servers of a cluster, with certificates from `tidal certs`.
type Services struct {
	Dir, Certs string
	TLSDir     string // This folder, with {node} in its path, has the copies that a server reads.
	All        []*Service
	TLS        *tls.Config
}

// NewServices makes the folder and the certificates for n servers. It starts none of them.
func NewServices(t *testing.T, n int) *Services {
	t.Helper()
	dir, err := os.MkdirTemp("", "tidal-interop-") //nolint:usetesting // unlike t.TempDir, open to the user of PostgreSQL
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err = os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}

	c := &Services{Dir: dir, Certs: filepath.Join(dir, "certs")}
	var nodes []string
	for i := range n {
		s := &Service{ID: string(rune('a' + i)), Host: fmt.Sprintf("127.0.0.%d", 11+i)}
		s.Log = filepath.Join(dir, s.ID+".log")
		c.All = append(c.All, s)
		nodes = append(nodes, s.ID+"="+s.Host)
	}

	rig.GenerateCerts(t, c.Certs, "prod", nodes...)
	c.TLSDir = filepath.Join(dir, "tls", "{node}")
	for _, s := range c.All {
		issued := harness.Certs(c.Certs).Node(s.ID)
		ca, _, _ := c.Files(s)
		if err = rig.Run("install", "-D", "-m", "600", "-t", filepath.Dir(ca), issued.CA, issued.Cert, issued.Key); err != nil {
			t.Fatal(err)
		}
	}
	c.TLS = rig.AdminTLS(t, c.Certs)
	return c
}

// Launch starts a service, which ends with the test.
func (*Services) Launch(t *testing.T, s *Service, argv ...string) {
	t.Helper()
	s.Argv = argv
	if err := s.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s.Stop()
		if t.Failed() {
			t.Logf("log of %s:\n%s", s.ID, harness.Tail(s.Log, 20))
		}
	})
}

// Files returns the paths of the trust bundle, and of a node's certificate and key.
func (c *Services) Files(s *Service) (ca, cert, key string) {
	dir := strings.ReplaceAll(c.TLSDir, "{node}", s.ID)
	return filepath.Join(dir, "bundle.crt"), filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
}

// TLSFiles is like Files, for a builder of package serverconfig.
func (c *Services) TLSFiles(s *Service) harness.Files {
	ca, cert, key := c.Files(s)
	return harness.Files{CA: ca, Cert: cert, Key: key}
}
