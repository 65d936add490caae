package process_test

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/pki"
)

// exits runs a command, and fails the test unless it has that exit code and prints all parts.
func (c *cluster) exits(t *testing.T, want int, args []string, parts ...string) string {
	t.Helper()
	code, out := c.tidal(t, args...)
	for _, part := range parts {
		if !strings.Contains(out, part) {
			t.Fatalf("tidal %s does not say %q: exit %d\n%s", strings.Join(args[:2], " "), part, code, out)
		}
	}
	if code != want {
		t.Fatalf("tidal %s: exit %d, want %d\n%s", strings.Join(args[:2], " "), code, want, out)
	}
	t.Logf("tidal %s\n%s", strings.Join(args[:2], " "), out)
	return out
}

// copyLeaf copies the bundle and the files in a folder of the cluster's directory to another machine.
func (c *cluster) copyLeaf(t *testing.T, folder, machine string) pki.Files {
	t.Helper()
	to := pki.Files{CA: machine + "/bundle.crt", Cert: machine + "/tls.crt", Key: machine + "/tls.key"}
	for path, from := range map[string]string{to.CA: "bundle.crt", to.Cert: folder + "/tls.crt", to.Key: folder + "/tls.key"} {
		text, err := os.ReadFile(filepath.Join(c.certs(), from))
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

// startWithCopies starts the nodes with their own copies of their files, as on separate machines.
func (c *cluster) startWithCopies(t *testing.T) {
	t.Helper()
	for _, n := range c.nodes {
		f := c.copyLeaf(t, "nodes/"+n.id, t.TempDir())
		n.enter = []string{"env", "TIDAL_TLS_CA=" + f.CA, "TIDAL_TLS_CERT=" + f.Cert, "TIDAL_TLS_KEY=" + f.Key}
	}
	c.startAll(t)
}

// newClient issues a client, and returns its files on another machine.
func (c *cluster) newClient(t *testing.T, name string) pki.Files {
	t.Helper()
	c.exits(t, 0, []string{"certs", "issue", "client", name + "=reader", "--dir", c.certs()})
	return c.copyLeaf(t, "clients/"+name, t.TempDir())
}

// askOnce makes a request on a connection of its own, as curl does.
func (c *cluster) askOnce(f pki.Files) error {
	pair, err := pki.LoadClient(f, time.Now())
	if err != nil {
		return err
	}
	tr := transport(pair.NodeTLS(""))
	defer tr.CloseIdleConnections()
	res, err := (&http.Client{Transport: tr, Timeout: 10 * time.Second}).Get("https://" + c.nodes[0].listen + "/v1/tables")
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d", res.StatusCode)
	}
	return nil
}

func TestRevokedKeyStaysOutAndRetiredSerialLeavesItsKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 1, direct: true})
	c.startAll(t)
	lost, old, twice := c.newClient(t, "lost"), c.newClient(t, "kept"), c.newClient(t, "twice")
	elsewhere := filepath.Join(t.TempDir(), "certs") // a copy of the directory that never hears of the revocation
	if out, err := exec.Command("cp", "-a", c.certs(), elsewhere).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c.exits(t, 0, []string{"certs", "renew", "twice", "--life", "400d", "--dir", elsewhere})
	if err := c.askOnce(pki.ClientFiles(elsewhere, "twice")); err != nil {
		t.Fatal(err)
	}
	c.exits(t, 7, c.asAdmin("certs", "revoke", twice.Cert), "with a later certificate of the same key")

	c.exits(t, 0, c.asAdmin("certs", "revoke", lost.Cert), "every other certificate of its key", "never signs it again")
	c.exits(t, 1, []string{"certs", "check", c.certs()}, "1 revoked")
	c.exits(t, 1, c.asAdmin("certs", "check", elsewhere), "1 revoked")
	c.exits(t, 0, []string{"certs", "renew", "--all", "--dir", c.certs()}, "client lost is revoked")
	c.exits(t, 0, []string{"certs", "renew", "client/lost", "--dir", elsewhere})
	lost.Cert = pki.ClientFiles(elsewhere, "lost").Cert
	if c.askOnce(lost) == nil {
		t.Error("a new certificate of the revoked key is let in")
	}
	c.exits(t, 7, c.asAdmin("certs", "renew", "client/lost", "--dir", elsewhere), "was revoked")

	c.exits(t, 0, c.asAdmin("certs", "revoke", old.Cert), "only this serial is revoked, because")
	c.exits(t, 0, c.asAdmin("certs", "revoke", "--serial-only", pki.ClientFiles(elsewhere, "twice").Cert), "is refused by every live node\n")
	if err := c.askOnce(pki.ClientFiles(c.certs(), "kept")); err != nil || c.askOnce(old) == nil {
		t.Errorf("the old certificate is let in, or the renewed one is not: %v", err)
	}
}

func TestRevocationBelowLevel3IsRememberedByTheDirectory(t *testing.T) {
	c := newCluster(t, clusterOptions{nodes: 1, direct: true})
	c.nodes[0].program = filepath.Join(t.TempDir(), "tidal")
	release(t, c.nodes[0].program, markedVersion, "1-2")
	c.startWithCopies(t)
	lost := c.newClient(t, "lost")
	c.exits(t, 0, c.asAdmin("certs", "revoke", lost.Cert), "at feature level 2 the nodes refuse only this serial", "never signs it again")
	c.exits(t, 7, []string{"certs", "renew", "client/lost", "--dir", c.certs()}, "was revoked")
	c.exits(t, 1, c.asAdmin("certs", "renew", "node/n1", "--dir", c.certs()), "needs feature level 3", "by hand")
}

func TestRotationNeedsTheClustersDirectory(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 1, direct: true})
	c.startAll(t)
	other := t.TempDir()
	c.exits(t, 3, c.asAdmin("certs", "rotate", "--dry-run", "--dir", other), "root.crt")
	c.exits(t, 0, []string{"certs", "gen", "--dir", other, "--cluster", "test", "--node", "n1"})
	for _, words := range [][]string{{"rotate", "--dry-run"}, {"rotate"}, {"renew", "--all"}} {
		c.exits(t, 7, c.asAdmin(append([]string{"certs"}, append(words, "--dir", other)...)...), "is not the authority of this cluster")
	}
	for _, dir := range []string{c.certs(), other} { // release 0.2.0 began such a rotation
		r, err := pki.StartRotation(t.Context(), other, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		c.must(t, 0, http.MethodPut, "/v1/certs/rotation", fmt.Sprintf(`{"old":%q,"new":%q,"phase":"trust"}`, r.Old, r.New), nil)
		c.exits(t, 0, c.asAdmin("certs", "rotate", "rollback", "--dir", dir), "undone: ")
	}
}

func TestRenewalAndRotationCopyNoFileToNodesAndLockOutNoClient(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{direct: true, liveTLS: true})
	c.startWithCopies(t)
	cron := c.newClient(t, "cron")
	c.newClient(t, "unused")
	renew := c.asAdmin("certs", "renew", "--all", "--dir", c.certs())
	c.exits(t, 0, renew, "node n3 uses its new certificate")
	if err := c.askOnce(cron); err != nil {
		t.Fatal(err)
	}
	c.exits(t, 0, c.asAdmin("certs", "check", c.certs()), "LAST HANDSHAKE", "\ncron ")

	rotate := c.asAdmin("certs", "rotate") // in the directory of its bundle
	c.exits(t, 8, append(rotate, "--timeout", "2s"), "paused in phase issue", "client cron connects with its old certificate")
	if err := c.askOnce(cron); err != nil {
		t.Fatalf("with its old bundle: %v", err)
	}
	if err := c.askOnce(c.copyLeaf(t, "clients/cron", filepath.Dir(cron.CA))); err != nil {
		t.Fatal(err)
	}
	c.exits(t, 0, rotate, "done: ", "were not seen with a new certificate, and need their tls.crt and bundle.crt from "+c.certs()+": unused\n")
	c.nodes[0].kill()
	c.nodes[0].start(t, "") // its configured files are still those of the old authority
	eventually(t, 30*time.Second, func() error { return c.askOnce(cron) })
}

func TestSoakSeesClientWithShortConnections(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 1, direct: true})
	c.startAll(t)
	cron := c.newClient(t, "cron")
	cron.CA = filepath.Join(c.certs(), "bundle.crt") // it gets each new bundle, and keeps its certificate
	var calls sync.WaitGroup
	defer calls.Wait()
	stop := make(chan struct{})
	defer close(stop)
	calls.Go(func() {
		for {
			_ = c.askOnce(cron) // the last one is checked
			select {
			case <-time.After(700 * time.Millisecond):
			case <-stop:
				return
			}
		}
	})
	rotate := c.command(t, c.asAdmin("certs", "rotate", "--dir", c.certs(), "--force", "--soak", "3s")...)
	talk, err := rotate.StderrPipe()
	if err == nil {
		err = rotate.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(talk); lines.Scan(); {
		t.Log(lines.Text())
		if strings.HasPrefix(lines.Text(), "soak: waiting: client cron connects with its old certificate") {
			c.copyLeaf(t, "clients/cron", filepath.Dir(cron.Cert))
		}
	}
	if err = errors.Join(rotate.Wait(), c.askOnce(cron)); err != nil {
		t.Errorf("the rotation has failed, or has locked out the client: %v", err)
	}
}

func TestShortLifetimeIsHealthyAndDueClientIsAWarning(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 1, direct: true})
	c.exits(t, 0, []string{"certs", "renew", "node/n1", "--life", "12h", "--dir", c.certs()})
	c.startAll(t)
	app := pki.Plan{Clients: []pki.Client{{Name: "app", Role: "reader"}}, Life: 12 * time.Hour}
	if _, err := pki.Issue(t.Context(), c.certs(), app, time.Now().Add(-9*time.Hour)); err != nil {
		t.Fatal(err)
	}
	if err := c.askOnce(pki.ClientFiles(c.certs(), "app")); err != nil {
		t.Fatal(err)
	}
	const warning = "client app: its certificate is due, and expires in 2h"
	c.exits(t, 0, c.asAdmin("status"), warning)
	c.exits(t, 10, c.asAdmin("certs", "check"), warning)
	metric := `tidal_cert_due_client_not_after_timestamp_seconds{identity="spiffe://test/role/reader/app"}`
	if a := c.must(t, 0, http.MethodGet, "/metrics", "", nil); !strings.Contains(string(a.body), metric) {
		t.Errorf("the metrics lack %s", metric)
	}
}

func TestWaitReadyOutlastsExpiredNodeCertificate(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 1, direct: true})
	c.startAll(t)
	eventually(t, 30*time.Second, func() error { // until the node has loaded it in its last 3 seconds
		_, err := pki.Renew(t.Context(), c.certs(), pki.Renewal{What: []string{"node/n1"}, Life: time.Minute}, time.Now().Add(-57*time.Second))
		if a, callErr := c.call(0, http.MethodPost, "/v1/node/certs/reload", "", nil); callErr == nil && strings.Contains(string(a.body), `"problem"`) {
			return fmt.Errorf("%s", a)
		}
		return err
	})
	eventually(t, 30*time.Second, func() error {
		if err := c.askOnce(pki.ClientFiles(c.certs(), "admin")); err == nil || !strings.Contains(err.Error(), "expired") {
			return fmt.Errorf("the node's certificate has not expired: %w", err)
		}
		return nil
	})
	c.exits(t, 6, c.asAdmin("wait", "ready", "--timeout", "1s"), "expired")
}
