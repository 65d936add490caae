package released_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/client"
	"tidal/pki"
)

// recordAutomatic records a cluster with automatic certificates: the operator's directory, the nodes' data and
// certificates, and the folder of an enrolled client. The certificates are short-lived, so every later run finds
// them expired.
func recordAutomatic(t *testing.T, into string) {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	c.CreateTables(t, 1)
	c.Admin(t, 0, "certs auto on --cert-ttl 20s --dir "+c.Certs(), "signed by n1, n2, n3")
	c.MustWriteAs(t, c.Enrol(t, "app"), c.Nodes...)
	stopAll(t, c)
	c.DropFiles(t)
	removeNodeSetup(t, c)
	writeArchive(t, filepath.Join(into, "automatic.zip"), c.Dir)
}

// This test starts the nodes of each release's record at other addresses. They and the enrolled client renew their
// expired certificates, and the operator's directory still enrols clients.
func TestReleasedAutomaticCertificatesRenew(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	forEachRecord(t, "automatic.zip", checkAutomatic)
}

func checkAutomatic(t *testing.T, path string) {
	t.Helper()
	c := openWithRecordedAuthority(t, path)
	rig.AwaitExpiry(t, filepath.Join(c.Dir, "app")) // waits only just after the recording
	c.StartAll(t)
	c.MustWriteAs(t, c.Enrol(t, "newcomer"), c.Nodes...)
	readAsRecordedClient(t, c)
}

// openWithRecordedAuthority returns a cluster with the directories of a record, and starts nothing.
func openWithRecordedAuthority(t *testing.T, archive string) *rig.Cluster {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Direct: true})
	if err := os.RemoveAll(c.Certs()); err != nil {
		t.Fatal(err)
	}
	readArchive(t, archive, c.Dir)
	for _, name := range []string{"ca", "client/admin"} { // files, which expire within years
		code, out := c.Tidal(t, "certs", "renew", name, "--dir", c.Certs())
		if code != 0 {
			t.Fatalf("certs renew %s: exit %d\n%s", name, code, out)
		}
	}
	c.TLS = rig.AdminTLS(t, c.Certs())
	for _, web := range c.Clients {
		web.Transport = rig.Transport(c.TLS)
		t.Cleanup(web.CloseIdleConnections)
	}
	return c
}

// readAsRecordedClient expects a renewal. A cluster refuses that to a key that was idle for over a year, so an older
// record may get this refusal instead. It too proves that the folder is read, and that the cluster knows the key.
func readAsRecordedClient(t *testing.T, c *rig.Cluster) {
	t.Helper()
	dir := filepath.Join(c.Dir, "app")
	recorded := pki.Serial(rig.LeafIn(t, dir))
	isOld := time.Since(rig.LeafIn(t, dir).NotAfter) > 365*24*time.Hour
	cl, err := client.New(client.Options{Credentials: dir, Endpoints: c.URLs()})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	_, err = cl.Get(t.Context(), "t0", "k", client.ReadOptions{})
	if isOld && err != nil && strings.Contains(err.Error(), "has not been used for over a year") {
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	current := pki.Serial(rig.LeafIn(t, dir))
	if current == recorded {
		t.Error("the client's folder has its recorded certificate")
	}
}
