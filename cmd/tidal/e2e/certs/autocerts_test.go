package certs_test

import (
	"bytes"
	"compress/gzip"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/pki"
)

func TestAutomaticTokenEnrolsOneKeyAndLeavesNoSecretBehind(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewAutomatic(t, "30d")
	n4, enrolIn := c.Nodes[3], func(name string) []string {
		return []string{"certs", "enrol", "-", "--dir", filepath.Join(c.Dir, name)}
	}
	expired := c.Token(t, "certs token client late=reader --ttl 1s")
	expiredAt := time.Now().Add(2 * time.Second)
	c.Admin(t, 2, "certs token client boss=admin", "may not sign")
	c.Admin(t, 2, "certs token node n4=node-d.example.org", "may not sign for node-d.example.org")
	c.Admin(t, 7, "certs token node n1", "is running")

	// The commands renew the admin's certificate, which no node may sign.
	if _, err := pki.Renew(t.Context(), c.Certs(), pki.Renewal{What: []string{"client/admin"}, Life: time.Hour}, time.Now().Add(-2*time.Hour)); err != nil {
		t.Fatal(err)
	}
	c.Admin(t, 0, "certs issuer list", "active")

	// The certificate from the operator's authority does not let a node in.
	n4.Start(t, "")
	rig.Eventually(t, rig.AutoPatience, func() error { return wantText(n4.Tail(50), "no key in the registry") })
	n4.Kill()
	c.JoinByToken(t, n4)
	c.Admin(t, 0, "certs check", "NEXT RENEWAL")

	// Three keys race for one token, which names only a node that is no issuer.
	token := c.Token(t, "certs token client app=writer --table t0 --via https://"+n4.Listen)
	codes := make([]int, 3)
	var racers sync.WaitGroup
	for i := range codes {
		racers.Go(func() { codes[i], _ = c.Redeem(t, token, enrolIn(fmt.Sprint("app", i))...) })
	}
	racers.Wait()
	winner := fmt.Sprint("app", slices.Index(codes, 0))
	slices.Sort(codes)
	if !slices.Equal(codes, []int{0, 5, 5}) {
		t.Fatalf("exit codes %v, want one winner", codes)
	}
	c.MustRedeem(t, token, 0, "role/writer/app", enrolIn(winner)...)
	c.MustRedeem(t, token, 5, "used with another key", enrolIn("other")...)
	c.MustRedeem(t, token[:len(token)-3], 2, "cut off", enrolIn("other")...)
	rig.Eventually(t, rig.AutoPatience, func() error { return wantText(fmt.Sprint(time.Now().After(expiredAt)), "true") })
	c.MustRedeem(t, expired, 5, "expired", enrolIn("other")...)

	app := filepath.Join(c.Dir, winner)
	c.MustWriteAs(t, app, n4)
	if code, out := c.AsFolder(t, app, "certs token client more=writer", n4); code != 5 {
		t.Errorf("a writer asks for a token: exit %d\n%s", code, out)
	}
	c.Admin(t, 0, "backup create "+filepath.Join(c.Dir, "backup.gz"))
	wantNoSecrets(t, c, token)

	// A revoked serial number ends the renewals of its key too.
	sibling := pki.Serial(rig.LeafIn(t, c.TLSDir(n4)))
	c.Admin(t, 7, "certs revoke "+strings.Repeat("1", 16)+sibling[16:], "revoking one revokes its key")
	second := c.Enrol(t, "second")
	c.Admin(t, 0, "certs revoke "+pki.Serial(rig.LeafIn(t, second)))
	c.Admin(t, 0, "certs revoke app", "is revoked")
	for _, dir := range []string{app, second} {
		rig.Eventually(t, rig.AutoPatience, func() error {
			_, out := c.Tidal(t, "certs", "enrol", "--dir", dir)
			return errors.Join(wantText(out, "this key is revoked"), wantText(fmt.Sprint(rig.PutWithFiles(dir, n4, "k")), "certificate"))
		})
	}
}

func TestEnrolWarnsOnlyIfNoNodeConfirmsTheKey(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	const warning = "warning: no node has confirmed the key"
	c := rig.NewAutomatic(t, "30d")
	dir := c.Enrol(t, "app")
	code, out := c.Tidal(t, "certs", "enrol", "--dir", dir)
	if code != 0 || strings.Contains(out, warning) {
		t.Errorf("beside running nodes: exit %d\n%s", code, out)
	}
	for _, n := range c.RunningNodes() {
		n.Kill()
	}
	code, out = c.Tidal(t, "certs", "enrol", "--dir", dir)
	if code != 0 || !strings.Contains(out, warning) {
		t.Errorf("without nodes: exit %d\n%s", code, out)
	}
}

func wantText(got, want string) error {
	if !strings.Contains(got, want) {
		return fmt.Errorf("want %q in: %s", want, got)
	}
	return nil
}

// wantNoSecrets searches the nodes' data and logs and the backup for the token and for every private key.
func wantNoSecrets(t *testing.T, c *rig.Cluster, token string) {
	t.Helper()
	raw, _ := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(token, "tidal1_"))
	secrets := [][]byte{[]byte(token[8:]), raw[34:66], []byte(base64.StdEncoding.EncodeToString(raw[34:66]))}
	public := map[string][]byte{}
	err := filepath.WalkDir(c.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.Contains(strings.ToLower(d.Name()), "ballast") {
			return nil //nolint:nilerr // the running nodes delete files
		}
		content, _ := os.ReadFile(path)
		if zip, zipErr := gzip.NewReader(bytes.NewReader(content)); zipErr == nil {
			content, _ = io.ReadAll(zip)
		}
		if block, _ := pem.Decode(content); strings.HasSuffix(path, ".key") {
			scalar := block.Bytes[36:68] // of a P-256 key in PKCS #8
			secrets = append(secrets, scalar, bytes.Split(content, []byte("\n"))[2], []byte(base64.StdEncoding.EncodeToString(block.Bytes)))
		} else {
			public[path] = content
		}
		return nil
	})
	if err != nil || !bytes.Contains(public[filepath.Join(c.Dir, "backup.gz")], []byte("role/writer/app")) {
		t.Fatalf("the backup has no registry: %v", err)
	}
	for path, content := range public {
		if slices.ContainsFunc(secrets, func(s []byte) bool { return bytes.Contains(content, s) }) {
			t.Errorf("%s holds a secret", path)
		}
	}
}

func TestAutomaticClusterReturnsAfterEveryCertificateHasExpired(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewAutomatic(t, "10s")
	c.JoinByToken(t, c.Nodes[3])
	c.DropFiles(t)
	dirs := []string{c.Enrol(t, "app")}
	for _, n := range c.Nodes {
		dirs = append(dirs, c.TLSDir(n))
	}
	for _, n := range c.Nodes {
		n.Kill()
	}
	rig.AwaitExpiry(t, dirs...)
	if code, out := c.Tidal(t, "serve", "--check", "--config", c.Nodes[3].Config); code != 0 {
		t.Errorf("serve --check with an expired certificate: exit %d\n%s", code, out)
	}
	// One issuer without a quorum is enough for a node that is none.
	c.Nodes[3].Start(t, "")
	c.Nodes[0].Start(t, "")
	rig.Eventually(t, rig.AutoPatience, func() error { return wantText(fmt.Sprint(rig.LeafIn(t, dirs[4]).NotAfter.After(time.Now())), "true") })
	c.StartAndAwait(t, c.Nodes[1], c.Nodes[2])
	rig.Eventually(t, rig.AutoPatience, func() error {
		_, out := c.AsFolder(t, dirs[0], "rows put t0 k v -o json", c.Nodes...)
		return errors.Join(c.Health(0), c.Health(3), wantText(out, "version"))
	})
}

func TestAutomaticRenewalsAndRotationRefuseNothing(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 4, Joiners: 1, Direct: true, LiveTLS: true})
	c.StartAll(t)
	tables := c.CreateTables(t, 1)
	admins := rig.Launch(t, c.Targets()[:3], rig.FleetOptions{Tables: tables, PerTable: 2, Rate: 10})
	c.Admin(t, 0, "certs auto on --cert-ttl 20s --dir "+c.Certs())
	c.JoinByToken(t, c.Nodes[3])
	l := c.StartAutoLoad(t, c.Nodes...)
	dirs := []string{l.GoDir, l.FilesDir}
	for _, n := range c.Nodes {
		dirs = append(dirs, c.TLSDir(n))
	}
	rig.AwaitRenewals(t, 5, nil, dirs...) // 20 of nodes, and 10 of clients
	old := rig.LeafIn(t, l.GoDir)
	oldRoot, _ := os.ReadFile(filepath.Join(c.Certs(), "bundle.crt"))
	t.Log(c.Admin(t, 0, "certs rotate --dir "+c.Certs(), "the new root is trusted alone"))
	rig.AwaitRenewals(t, 1, nil, dirs...)
	newRoot, _ := os.ReadFile(filepath.Join(c.Certs(), "bundle.crt"))
	for _, dir := range dirs {
		if bundle, _ := os.ReadFile(filepath.Join(dir, "bundle.crt")); !bytes.Equal(bundle, newRoot) || bytes.Equal(bundle, oldRoot) {
			t.Errorf("%s does not trust the new root alone", dir)
		}
	}
	l.RefusedNothing(t)
	admins.Stop()
	rig.Summarise(admins.Writes(), time.Second).RefusedNothing(t)
	if reloads, _ := os.ReadFile(l.Reloads); len(reloads) < 6 || !bytes.Equal(old.RawSubjectPublicKeyInfo, rig.LeafIn(t, l.GoDir).RawSubjectPublicKeyInfo) {
		t.Errorf("--exec ran %d times, or the key has changed", len(reloads))
	}
	c.Admin(t, 0, "certs check --dir "+c.Certs())
}

func TestAutomaticHoldersCatchUpWithAMissedRotation(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewAutomatic(t, "15s")
	issuer, plain := c.Nodes[2], c.Nodes[3]
	c.JoinByToken(t, plain)
	app := c.Enrol(t, "app")
	c.DropFiles(t)
	for _, n := range []*rig.Node{issuer, plain} {
		n.Kill()
		c.AwaitDown(t, n)
	}
	// The first attempt pauses while it waits for the application, and is rolled back.
	c.Admin(t, 8, "certs rotate --timeout 3s --dir "+c.Certs(), "paused in phase trust")
	c.Admin(t, 0, "certs rotate rollback --dir "+c.Certs(), "the old authority is restored")
	c.Admin(t, 0, "certs rotate --dir "+c.Certs(), "the new root is trusted alone", "unless they renew by themselves: app\n")
	rig.AwaitExpiry(t, app, c.TLSDir(issuer), c.TLSDir(plain))
	c.StartAndAwait(t, issuer, plain)
	c.MustWriteAs(t, app, issuer)
	c.Admin(t, 0, "certs issuer remove n1")
	c.Admin(t, 0, "certs issuer remove n2", "should have two or more")
	rig.Eventually(t, rig.AutoPatience, func() error { return wantText(rig.SignerOf(t, c.TLSDir(plain)), issuer.ID) })
}

func TestAutomaticIssuerWithAWrongClockOrRetiredRefusesNothing(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Direct: true, LiveTLS: true})
	for i, faults := range []string{"", "", "issuer-clock=2h"} {
		c.Nodes[i].Start(t, faults)
	}
	c.Healthy(t, rig.AutoPatience)
	c.CreateTables(t, 1)
	c.Admin(t, 0, "certs auto on --cert-ttl 20s --dir "+c.Certs())
	l := c.StartAutoLoad(t, c.Nodes...)
	dirs := []string{l.GoDir, l.FilesDir, c.TLSDir(c.Nodes[0]), c.TLSDir(c.Nodes[1]), c.TLSDir(c.Nodes[2])}
	notBy := func(nodes ...string) func(string, *x509.Certificate) {
		return func(dir string, leaf *x509.Certificate) {
			if slices.Contains(nodes, leaf.Issuer.SerialNumber) {
				t.Errorf("%s has a certificate from node %s", dir, leaf.Issuer.SerialNumber)
			}
		}
	}
	rig.AwaitRenewals(t, 2, notBy("n3"), dirs...)

	retired := c.Registry(t).Issuers[0]
	c.Admin(t, 0, "certs issuer remove "+retired.Node)
	c.Admin(t, 0, "certs issuer list", "retired")
	rig.Eventually(t, rig.AutoPatience, func() error {
		var list api.RevocationList
		return errors.Join(c.GetAny("/v1/certs/revoked", &list), wantText(fmt.Sprint(list), retired.Key))
	})
	rig.AwaitRenewals(t, 1, notBy(retired.Node, "n3"), dirs...)
	l.RefusedNothing(t)
	if _, err := os.Stat(filepath.Join(c.TLSDir(c.Nodes[0]), "issuer.key")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the retired issuer key: %v", err)
	}
}

func TestAutomaticCompromisedIssuerTakesNobodyDown(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewAutomatic(t, "30d")
	stolen, plain := c.Nodes[0], c.Nodes[3]
	c.JoinByToken(t, plain)
	app := c.Enrol(t, "app")
	c.DropFiles(t)
	if rig.SignerOf(t, app) != stolen.ID || rig.SignerOf(t, c.TLSDir(plain)) != stolen.ID {
		t.Fatal("the first issuer was expected to sign")
	}
	c.MustWriteAs(t, app, c.Nodes[1])
	plain.Kill() // it misses the revocation of its issuer
	c.AwaitDown(t, plain)
	copied := filepath.Join(c.Dir, "copy")
	if err := os.CopyFS(copied, os.DirFS(app)); err != nil {
		t.Fatal(err)
	}
	c.Admin(t, 0, "certs issuer remove n1 --compromised --yes --dir "+c.Certs(), ": app", "tidal certs rotate")
	awaitCutOff(t, c, stolen)

	// The stolen node runs on, and is the first that everybody asks.
	c.StartAndAwait(t, plain)
	c.MustWriteAs(t, app, plain)
	if err := rig.PutWithFiles(copied, c.Nodes[1], "k"); err == nil {
		t.Error("a certificate from the revoked issuer is accepted")
	}
	stolen.Kill()
	c.Admin(t, 0, "node remove --yes n1 --dead --timeout 2m")
	c.Admin(t, 0, "certs issuer add n4 --dir "+c.Certs(), "signed by n2, n3, n4")

	// Its id can join again, with a new key.
	if err := os.RemoveAll(filepath.Join(c.Dir, stolen.ID)); err != nil {
		t.Fatal(err)
	}
	c.JoinByToken(t, stolen)
}

// awaitCutOff waits until a node that still runs has lost its lease, as the second node sees it.
func awaitCutOff(t *testing.T, c *rig.Cluster, n *rig.Node) {
	t.Helper()
	rig.Eventually(t, rig.AutoPatience, func() error {
		_, out := c.Tidal(t, c.AsAdminAt(c.Nodes[1:2], "certs", "token", "node", n.ID)...) // refused while the node is live
		return wantText(out, "tidal1_")
	})
}

func TestAutomaticRegistryOutlastsReplacementRecoveryAndRestore(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewAutomatic(t, "15s")
	founders, lost := c.Founders(), c.Nodes[2]
	app, gone := c.Enrol(t, "app"), c.Enrol(t, "gone")
	c.Admin(t, 0, "certs revoke client/gone")
	c.DropFiles(t)
	remove := func(paths ...string) {
		for _, path := range paths {
			if err := os.RemoveAll(path); err != nil {
				t.Fatal(err)
			}
		}
	}
	renewsAsBefore := func(nodes ...*rig.Node) {
		t.Helper()
		rig.AwaitExpiry(t, app)
		c.MustWriteAs(t, app, nodes...)
		c.MustRedeem(t, "no token at all", 5, "this key is revoked", "certs", "enrol", "--dir", gone)
	}

	t.Log("a node loses its volume")
	lost.Kill()
	c.AwaitDown(t, lost)
	remove(filepath.Join(c.Dir, lost.ID), c.TLSDir(lost))
	c.Admin(t, 0, "node replace n3 --yes")
	c.MustRedeem(t, c.Token(t, "certs token node n3"), 0, "has its certificate", "join", "-", "--config", lost.Config)
	c.StartAndAwait(t, lost)
	c.Admin(t, 0, "certs issuer add n3 --dir "+c.Certs(), "signed by n1, n2, n3")
	backup := filepath.Join(c.Dir, "backup.gz")
	c.Admin(t, 0, "backup create "+backup)

	t.Log("the cluster is recovered from one disk")
	for _, n := range founders {
		n.Kill()
	}
	if code, out := c.Tidal(t, "cluster", "recover", "--data", filepath.Join(c.Dir, "n1"), "--yes"); code != 0 {
		t.Fatalf("recover: exit %d\n%s", code, out)
	}
	c.StartAndAwait(t, founders[0])
	c.JoinEmpty(t, founders[1])
	renewsAsBefore(founders[:2]...)

	t.Log("all data is lost, and restored into a new cluster")
	for _, n := range founders {
		n.Kill()
		remove(filepath.Join(c.Dir, n.ID))
		if err := os.WriteFile(n.Config, []byte(c.TOML(n)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.StartAll(t)
	c.Admin(t, 0, "backup restore "+backup, "restored the registry")
	renewsAsBefore(founders...)
}
