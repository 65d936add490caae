package process_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/node/client"
	"tidal/pki"
)

// recordAutomatic records a cluster with automatic certificates: the operator's directory, the nodes' data and
// certificates, and the folder of an enrolled client. The certificates are short-lived, so every later run finds
// them expired.
func recordAutomatic(t *testing.T) {
	t.Helper()
	t.Run("automatic", func(t *testing.T) { // for a directory of its own
		c := newCluster(t, clusterOptions{direct: true})
		c.startAll(t)
		c.createTables(t, 1)
		c.admin(t, 0, "certs auto on --life 20s --dir "+c.certs(), "signed by n1, n2, n3")
		c.mustWriteAs(t, c.enrol(t, "app"), c.nodes...)
		c.stopAll(t)
		c.dropFiles(t)
		for _, n := range c.nodes {
			for _, path := range []string{n.config, n.logFile, filepath.Join(c.data(n.id), "BALLAST")} {
				if err := os.Remove(path); err != nil {
					t.Fatal(err)
				}
			}
		}
		writeArchive(t, filepath.Join("..", "..", "testdata", "released", *record, "automatic.zip"), c.dir)
	})
}

// This test starts the nodes of each release's record at other addresses. They and the enrolled client renew their
// expired certificates, and the operator's directory still enrols clients.
func TestReleasedAutomaticCertificatesRenew(t *testing.T) {
	t.Parallel()
	archives, err := filepath.Glob("../../testdata/released/*/automatic.zip")
	if err != nil || len(archives) == 0 {
		t.Fatalf("%d archives: %v", len(archives), err)
	}
	for _, path := range archives {
		t.Run(filepath.Base(filepath.Dir(path)), func(t *testing.T) {
			t.Parallel()
			c := openAutomatic(t, path)
			awaitExpiry(t, filepath.Join(c.dir, "app")) // waits only just after the recording
			c.startAll(t)
			c.mustWriteAs(t, c.enrol(t, "newcomer"), c.nodes...)
			c.readAsRecordedClient(t)
		})
	}
}

// openAutomatic returns a cluster with the directories of a record, and starts nothing.
func openAutomatic(t *testing.T, archive string) *cluster {
	t.Helper()
	c := newCluster(t, clusterOptions{direct: true})
	if err := os.RemoveAll(c.certs()); err != nil {
		t.Fatal(err)
	}
	readArchive(t, archive, c.dir)
	for _, name := range []string{"ca", "client/admin"} { // files, which expire within years
		code, out := c.tidal(t, "certs", "renew", name, "--dir", c.certs())
		if code != 0 {
			t.Fatalf("certs renew %s: exit %d\n%s", name, code, out)
		}
	}
	c.tls = adminTLS(t, c.certs())
	for _, web := range c.clients {
		web.Transport = transport(c.tls)
		t.Cleanup(web.CloseIdleConnections)
	}
	return c
}

func (c *cluster) readAsRecordedClient(t *testing.T) {
	t.Helper()
	dir := filepath.Join(c.dir, "app")
	recorded := pki.Serial(leafIn(t, dir))
	cl, err := client.New(client.Options{Credentials: dir, Endpoints: c.urls()})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	_, err = cl.Get(t.Context(), "t0", "k", client.ReadOptions{})
	// Only a key that the cluster knows gets this refusal.
	if err != nil && strings.Contains(err.Error(), "has not been used for over a year") {
		t.Skipf("the record is too old for its client to be renewed: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	current := pki.Serial(leafIn(t, dir))
	if current == recorded {
		t.Error("the client's folder has its recorded certificate")
	}
}
