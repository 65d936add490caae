package rig

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/pki"
)

// issue makes the certificates with the command that operators use.
func (c *Cluster) issue(t *testing.T) {
	t.Helper()
	var nodes []string
	for _, n := range c.Nodes {
		host, _, _ := strings.Cut(n.Listen, ":")
		if n.Name != "" {
			host += "," + n.Name
		}
		if c.Options.Apart && n.Proxy != nil {
			host += "," + c.Net.outside
		}
		nodes = append(nodes, n.ID+"="+host)
	}
	var flags []string
	if c.Options.Balanced {
		flags = []string{"--name", balancerName}
	}
	if err := harness.Certs(c.Certs()).Generate(t.Context(), Binary(t), "test", nodes, flags...); err != nil {
		t.Fatal(err)
	}
	if !c.Options.LiveTLS {
		c.TLS = AdminTLS(t, c.Certs())
		return
	}
	pair, err := pki.LoadClient(pki.ClientFiles(c.Certs(), "admin"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	c.TLS = pair.ClientTLS(300 * time.Millisecond)
}

// AdminTLS returns the admin client's TLS configuration, read once from a directory of certificates.
func AdminTLS(t *testing.T, dir string) *tls.Config {
	t.Helper()
	conf, err := harness.Certs(dir).Client("admin").ClientTLS()
	if err != nil {
		t.Fatal(err)
	}
	return conf
}

// GenerateCerts makes a directory of certificates. Each node is ID=HOST.
func GenerateCerts(t *testing.T, dir, cluster string, nodes ...string) {
	t.Helper()
	if err := harness.Certs(dir).Generate(t.Context(), Binary(t), cluster, nodes); err != nil {
		t.Fatal(err)
	}
}

// CopyLeaf copies the bundle and the files in a folder of the cluster's directory to another machine.
func (c *Cluster) CopyLeaf(t *testing.T, folder, machine string) pki.Files {
	t.Helper()
	to := pki.Files{CA: machine + "/bundle.crt", Cert: machine + "/tls.crt", Key: machine + "/tls.key"}
	for path, from := range map[string]string{to.CA: "bundle.crt", to.Cert: folder + "/tls.crt", to.Key: folder + "/tls.key"} {
		text, err := os.ReadFile(filepath.Join(c.Certs(), from))
		if err == nil {
			err = os.WriteFile(path+".new", text, 0o600)
		}
		if err == nil {
			err = os.Rename(path+".new", path)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return to
}

// NewClient issues a client, and returns its files on another machine.
func (c *Cluster) NewClient(t *testing.T, name string) pki.Files {
	t.Helper()
	c.Exits(t, 0, []string{"certs", "issue", "client", name + "=reader", "--dir", c.Certs()})
	return c.CopyLeaf(t, "clients/"+name, t.TempDir())
}

// IssueWith runs `certs issue client` with a context of the running cluster, which --table needs.
func (c *Cluster) IssueWith(t *testing.T, args ...string) {
	t.Helper()
	admin := pki.ClientFiles(c.Certs(), "admin")
	contexts := "TIDAL_CONFIG=" + filepath.Join(t.TempDir(), "config.toml")
	for _, line := range [][]string{
		{"context", "add", "issuing", "--endpoint", c.URLs()[0], "--ca", admin.CA, "--cert", admin.Cert, "--key", admin.Key},
		append([]string{"certs", "issue", "client"}, args...),
	} {
		cmd := c.Command(t, line...)
		cmd.Env = append(cmd.Env, contexts)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("tidal %v: %v\n%s", line, err, out)
		}
	}
}

// AskOnce makes a request on a connection of its own, as curl does.
func (c *Cluster) AskOnce(f pki.Files) error {
	pair, err := pki.LoadClient(f, time.Now())
	if err != nil {
		return err
	}
	tr := Transport(pair.NodeTLS(""))
	defer tr.CloseIdleConnections()
	res, err := (&http.Client{Transport: tr, Timeout: 10 * time.Second}).Get("https://" + c.Nodes[0].Listen + "/v1/tables")
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d", res.StatusCode)
	}
	return nil
}
