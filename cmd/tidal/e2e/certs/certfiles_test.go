package certs_test

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/pki"
)

// startWithCopies starts the nodes with their own copies of their files, as on separate machines.
func startWithCopies(t *testing.T, c *rig.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		giveCopies(t, c, n, "nodes/"+n.ID)
	}
	c.StartAll(t)
}

func TestRevokedKeyStaysOutAndRetiredSerialLeavesItsKey(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	lost, old, twice := c.NewClient(t, "lost"), c.NewClient(t, "kept"), c.NewClient(t, "twice")
	elsewhere := filepath.Join(t.TempDir(), "certs") // a copy of the directory that never hears of the revocation
	if out, err := exec.Command("cp", "-a", c.Certs(), elsewhere).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c.Exits(t, 0, []string{"certs", "renew", "twice", "--cert-ttl", "400d", "--dir", elsewhere})
	if err := c.AskOnce(pki.ClientFiles(elsewhere, "twice")); err != nil {
		t.Fatal(err)
	}
	c.Exits(t, 7, c.AsAdmin("certs", "revoke", twice.Cert), "with a later certificate of the same key")

	c.Exits(t, 0, c.AsAdmin("certs", "revoke", lost.Cert), "every other certificate of its key", "never signs it again")
	c.Exits(t, 1, []string{"certs", "check", c.Certs()}, "1 revoked")
	c.Exits(t, 1, c.AsAdmin("certs", "check", elsewhere), "1 revoked")
	c.Exits(t, 0, []string{"certs", "renew", "--all", "--dir", c.Certs()}, "client lost is revoked")
	c.Exits(t, 0, []string{"certs", "renew", "client/lost", "--dir", elsewhere})
	lost.Cert = pki.ClientFiles(elsewhere, "lost").Cert
	if c.AskOnce(lost) == nil {
		t.Error("a new certificate of the revoked key is let in")
	}
	c.Exits(t, 7, c.AsAdmin("certs", "renew", "client/lost", "--dir", elsewhere), "was revoked")

	c.Exits(t, 0, c.AsAdmin("certs", "revoke", "--serial-only", old.Cert))
	c.Exits(t, 0, c.AsAdmin("certs", "revoke", "--serial-only", pki.ClientFiles(elsewhere, "twice").Cert), "is refused by every live node\n")
	if err := c.AskOnce(pki.ClientFiles(c.Certs(), "kept")); err != nil || c.AskOnce(old) == nil {
		t.Errorf("the old certificate is let in, or the renewed one is not: %v", err)
	}
}

func TestRevocationBelowLevel3TakesOnlyTheSerial(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.Nodes[0].Program = filepath.Join(t.TempDir(), "tidal")
	rig.MarkedBinary(t, c.Nodes[0].Program, rig.MarkedVersion, "1-2")
	startWithCopies(t, c)
	lost := c.NewClient(t, "lost")
	c.Exits(t, 7, c.AsAdmin("certs", "revoke", lost.Cert), "the key would stay valid, because the feature level is 2")
	c.Exits(t, 0, c.AsAdmin("certs", "revoke", "--serial-only", lost.Cert), "is refused by every live node")
	c.Exits(t, 1, c.AsAdmin("certs", "renew", "node/n1", "--dir", c.Certs()), "needs feature level 3", "by hand")
}

func TestRotationNeedsTheClustersDirectory(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	other := t.TempDir()
	c.Exits(t, 3, c.AsAdmin("certs", "rotate", "--dry-run", "--dir", other), "root.crt")
	c.Exits(t, 0, []string{"certs", "gen", "--dir", other, "--cluster", "test", "--node", "n1"})
	for _, words := range [][]string{{"rotate", "--dry-run"}, {"rotate"}, {"renew", "--all"}} {
		c.Exits(t, 7, c.AsAdmin(append([]string{"certs"}, append(words, "--dir", other)...)...), "is not the authority of this cluster")
	}
	for _, dir := range []string{c.Certs(), other} { // a stored rotation may have begun in either
		r, err := pki.StartRotation(t.Context(), other, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		c.Must(t, 0, http.MethodPut, "/v1/certs/rotation", fmt.Sprintf(`{"old":%q,"new":%q,"phase":"trust"}`, r.Old, r.New), nil)
		c.Exits(t, 0, c.AsAdmin("certs", "rotate", "rollback", "--dir", dir), "undone: ")
	}
}

func TestRenewalAndRotationCopyNoFileToNodesAndLockOutNoClient(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true, LiveTLS: true})
	startWithCopies(t, c)
	cron := c.NewClient(t, "cron")
	c.NewClient(t, "unused")
	renew := c.AsAdmin("certs", "renew", "--all", "--dir", c.Certs())
	c.Exits(t, 0, renew, "node n3 uses its new certificate")
	if err := c.AskOnce(cron); err != nil {
		t.Fatal(err)
	}
	c.Exits(t, 0, c.AsAdmin("certs", "check", c.Certs()), "LAST HANDSHAKE", "\ncron ")

	rotate := c.AsAdmin("certs", "rotate") // in the directory of its bundle
	// On a busy machine, the short timeout can also end the first phase, or the wait for the nodes.
	rig.Eventually(t, rig.ScalePatience, func() error {
		output := c.Exits(t, 8, append(rotate, "--timeout", "2s"))
		pausesForCron := strings.Contains(output, "paused in phase issue") && strings.Contains(output, "client cron connects with its old certificate")
		if !pausesForCron {
			return fmt.Errorf("the rotation does not wait for the client cron:\n%s", output)
		}
		return nil
	})
	if err := c.AskOnce(cron); err != nil {
		t.Fatalf("with its old bundle: %v", err)
	}
	if err := c.AskOnce(c.CopyLeaf(t, "clients/cron", filepath.Dir(cron.CA))); err != nil {
		t.Fatal(err)
	}
	c.Exits(t, 0, append(rotate, "--timeout", "30s"), "15 s, to see whether client cron still uses its old certificate", "done: ",
		"were not seen with a new certificate, and need their tls.crt and bundle.crt from "+c.Certs()+": unused\n")
	c.Nodes[0].Kill()
	c.Nodes[0].Start(t, "")
	rig.Eventually(t, rig.Patience, func() error { return c.AskOnce(cron) })
}

// Scripts copy the files whose third cell is "renewed", so that cell must not depend on the cluster.
func TestRenewedFileKeepsItsStateAndTheLastColumnSaysIfItIsInUse(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true, LiveTLS: true})
	startWithCopies(t, c)
	c.NewClient(t, "cron")
	config := "TIDAL_CONFIG=" + filepath.Join(t.TempDir(), "config.toml")
	expectRows := func(args []string, rows ...string) {
		t.Helper()
		cmd := c.Command(t, args...)
		cmd.Env = append(cmd.Env, config)
		out, err := cmd.Output()
		for _, row := range rows {
			if !regexp.MustCompile("(?m)^" + row + "$").Match(out) {
				t.Errorf("tidal %q prints no row %s:\n%s", args, row, out)
			}
		}
		if err != nil {
			t.Fatalf("tidal %q: %v", args, err)
		}
	}
	renew := []string{"certs", "renew", "--all", "--dir", c.Certs()}

	expectRows(renew, "node +n1 +renewed .*tls.crt +unknown")

	expectRows(c.AsAdmin("context", "add", "prod", "--use"))
	expectRows(append(renew, "--no-delivery"), "node +n1 +renewed .* no", "client +admin +renewed .* yes", "client +cron +renewed .* unknown")

	expectRows(append(renew, "--cluster", "prod"), "node +n1 +renewed .* yes")
}

func TestSoakSeesClientWithShortConnections(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	cron := c.NewClient(t, "cron")
	cron.CA = filepath.Join(c.Certs(), "bundle.crt") // it gets each new bundle, and keeps its certificate
	var calls sync.WaitGroup
	defer calls.Wait()
	stop := make(chan struct{})
	defer close(stop)
	calls.Go(func() {
		for {
			_ = c.AskOnce(cron) // the last one is checked
			select {
			case <-time.After(700 * time.Millisecond):
			case <-stop:
				return
			}
		}
	})
	rotate := c.Command(t, c.AsAdmin("certs", "rotate", "--dir", c.Certs(), "--force", "--soak", "3s")...)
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
			c.CopyLeaf(t, "clients/cron", filepath.Dir(cron.Cert))
		}
	}
	if err = errors.Join(rotate.Wait(), c.AskOnce(cron)); err != nil {
		t.Errorf("the rotation has failed, or has locked out the client: %v", err)
	}
}

func TestShortLifetimeIsHealthyAndDueClientIsAWarning(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.Exits(t, 0, []string{"certs", "renew", "node/n1", "--cert-ttl", "12h", "--dir", c.Certs()})
	c.StartAll(t)
	app := pki.Plan{Clients: []pki.Client{{Name: "app", Role: "reader"}}, Life: 12 * time.Hour}
	if _, err := pki.Issue(t.Context(), c.Certs(), app, time.Now().Add(-9*time.Hour)); err != nil {
		t.Fatal(err)
	}
	if err := c.AskOnce(pki.ClientFiles(c.Certs(), "app")); err != nil {
		t.Fatal(err)
	}
	const warning = "client app: its certificate is due, and expires in 2 hours"
	c.Exits(t, 0, c.AsAdmin("status"), warning)
	c.Exits(t, 10, c.AsAdmin("certs", "check"), warning)
	metric := `tidal_cert_due_client_not_after_timestamp_seconds{identity="spiffe://test/role/reader/app"}`
	if a := c.Must(t, 0, http.MethodGet, "/metrics", "", nil); !strings.Contains(string(a.Body), metric) {
		t.Errorf("the metrics lack %s", metric)
	}
}

func TestWaitReadyOutlastsExpiredNodeCertificate(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	rig.Eventually(t, rig.Patience, func() error { // until the node has loaded it in its last 3 seconds
		_, err := pki.Renew(t.Context(), c.Certs(), pki.Renewal{What: []string{"node/n1"}, Life: time.Minute}, time.Now().Add(-57*time.Second))
		if a, callErr := c.Call(0, http.MethodPost, "/v1/node/certs/reload", "", nil); callErr == nil && strings.Contains(string(a.Body), `"problem"`) {
			return fmt.Errorf("%s", a)
		}
		return err
	})
	rig.Eventually(t, rig.Patience, func() error {
		if err := c.AskOnce(pki.ClientFiles(c.Certs(), "admin")); err == nil || !strings.Contains(err.Error(), "expired") {
			return fmt.Errorf("the node's certificate has not expired: %w", err)
		}
		return nil
	})
	c.Exits(t, 6, c.AsAdmin("wait", "ready", "--timeout", "1s"), "expired")
}
