package released_test

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/pki"
)

// recordWildcard records a folder of certificates in which all nodes share a wildcard certificate.
func recordWildcard(t *testing.T, into string) {
	t.Helper()
	dir := t.TempDir()
	certs := harness.Certs(filepath.Join(dir, "certs"))
	if err := certs.Generate(t.Context(), rig.Binary(t), "test", nil, "--wildcard", "*.db.example.com"); err != nil {
		t.Fatal(err)
	}
	writeArchive(t, filepath.Join(into, "wildcard.zip"), dir)
}

func TestReleasedWildcardCertificatesRenewAndServe(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	forEachRecord(t, "wildcard.zip", checkWildcard)
}

func checkWildcard(t *testing.T, path string) {
	t.Helper()
	c := openWithRecordedAuthority(t, path)

	// The recorded certificate expires after a year, so it is loaded as of its first day.
	shared := pki.NodeFiles(c.Certs(), pki.Shared)
	firstDay := rig.LeafIn(t, filepath.Dir(shared.Cert)).NotBefore.Add(24 * time.Hour)
	if _, err := pki.LoadServer(shared, "test", "n1", firstDay); err != nil {
		t.Errorf("a node refuses the recorded certificate: %v", err)
	}

	c.Exits(t, 0, []string{"certs", "renew", "node/_shared", "--dir", c.Certs()})
	for _, node := range c.Nodes {
		config := strings.ReplaceAll(c.TOML(node), "/nodes/"+node.ID+"/", "/nodes/_shared/")
		if err := os.WriteFile(node.Config, []byte(config), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.StartAll(t)
	administer(t, c, "tables create books", "rows put books key value")

	byWildcard := c.TLS.Clone()
	byWildcard.ServerName = "later.db.example.com"
	conn, err := tls.Dial("tcp", c.Nodes[0].Listen, byWildcard)
	if err != nil {
		t.Fatalf("the renewed certificate does not cover a host of the wildcard: %v", err)
	}
	conn.Close()
}
