package harness

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
)

// Certs is a folder of tidal certs gen.
type Certs string

// Generate makes the folder with the command that operators use. Each node is ID=HOST. flags go to the command.
func (c Certs) Generate(ctx context.Context, tidal, cluster string, nodes []string, flags ...string) error {
	args := []string{"certs", "gen", "--dir", string(c), "--cluster", cluster}
	for _, node := range nodes {
		args = append(args, "--node", node)
	}
	_, err := Output(ctx, tidal, append(args, flags...)...)
	return err
}

// Node returns the files of a node.
func (c Certs) Node(id string) Files { return c.files("nodes", id) }

// Client returns the files of a client.
func (c Certs) Client(name string) Files { return c.files("clients", name) }

func (c Certs) files(kind, name string) Files {
	leaf := filepath.Join(string(c), kind, name, "tls")
	return Files{CA: filepath.Join(string(c), "bundle.crt"), Cert: leaf + ".crt", Key: leaf + ".key"}
}

// Files are the paths of a trust bundle, a certificate and its key. The zero Files stand for plaintext.
type Files struct{ CA, Cert, Key string }

// Flags returns the flags with which a command of tidal uses the files.
func (f Files) Flags() []string { return f.FlagsNamed("--ca", "--cert", "--key") }

// FlagsNamed is like Flags, for a program whose flags have these names.
func (f Files) FlagsNamed(ca, cert, key string) []string {
	if f == (Files{}) {
		return nil
	}
	return []string{ca, f.CA, cert, f.Cert, key, f.Key}
}

// ClientTLS reads the files once, for a client.
func (f Files) ClientTLS() (*tls.Config, error) {
	bundle, err := os.ReadFile(f.CA)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(bundle) {
		return nil, fmt.Errorf("%s holds no certificate", f.CA)
	}
	pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	if err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: roots, Certificates: []tls.Certificate{pair}}, nil
}
