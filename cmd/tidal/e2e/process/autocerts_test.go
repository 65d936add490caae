package process_test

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

	"tidal/node/api"
	"tidal/pki"
)

func TestAutomaticTokenEnrolsOneKeyAndLeavesNoSecretBehind(t *testing.T) {
	t.Parallel()
	c := newAutomatic(t, "30d")
	n4, enrolIn := c.nodes[3], func(name string) []string {
		return []string{"certs", "enrol", "-", "--dir", filepath.Join(c.dir, name)}
	}
	expired := c.token(t, "certs token client late=reader --ttl 1s")
	expiredAt := time.Now().Add(2 * time.Second)
	c.admin(t, 2, "certs token client boss=admin", "may not sign")
	c.admin(t, 2, "certs token node n4=node-d.example.org", "may not sign for node-d.example.org")
	c.admin(t, 7, "certs token node n1", "is running")

	// The commands renew the admin's certificate, which no node may sign.
	if _, err := pki.Renew(t.Context(), c.certs(), pki.Renewal{What: []string{"client/admin"}, Life: time.Hour}, time.Now().Add(-2*time.Hour)); err != nil {
		t.Fatal(err)
	}
	c.admin(t, 0, "certs issuer list", "active")

	// The certificate from the operator's authority does not let a node in.
	n4.start(t, "")
	eventually(t, autoPatience, func() error { return wantText(n4.tail(50), "no key in the registry") })
	n4.kill()
	c.joinByToken(t, n4)
	c.admin(t, 0, "certs check", "NEXT RENEWAL")

	// Three keys race for one token, which names only a node that is no issuer.
	token := c.token(t, "certs token client app=writer --via https://"+n4.listen)
	codes := make([]int, 3)
	var racers sync.WaitGroup
	for i := range codes {
		racers.Go(func() { codes[i], _ = c.redeem(t, token, enrolIn(fmt.Sprint("app", i))...) })
	}
	racers.Wait()
	winner := fmt.Sprint("app", slices.Index(codes, 0))
	slices.Sort(codes)
	if !slices.Equal(codes, []int{0, 5, 5}) {
		t.Fatalf("exit codes %v, want one winner", codes)
	}
	c.mustRedeem(t, token, 0, "role/writer/app", enrolIn(winner)...)
	c.mustRedeem(t, token, 5, "used with another key", enrolIn("other")...)
	c.mustRedeem(t, token[:len(token)-3], 2, "cut off", enrolIn("other")...)
	eventually(t, autoPatience, func() error { return wantText(fmt.Sprint(time.Now().After(expiredAt)), "true") })
	c.mustRedeem(t, expired, 5, "expired", enrolIn("other")...)

	app := filepath.Join(c.dir, winner)
	c.mustWriteAs(t, app, n4)
	if code, out := c.asFolder(t, app, "certs token client more=writer", n4); code != 5 {
		t.Errorf("a writer asks for a token: exit %d\n%s", code, out)
	}
	c.admin(t, 0, "backup create "+filepath.Join(c.dir, "backup.gz"))
	c.wantNoSecrets(t, token)

	// A revoked serial number ends the renewals of its key too.
	sibling := pki.Serial(leafIn(t, c.tlsDir(n4)))
	c.admin(t, 7, "certs revoke "+strings.Repeat("1", 16)+sibling[16:], "revoking one revokes its key")
	second := c.enrol(t, "second")
	c.admin(t, 0, "certs revoke "+pki.Serial(leafIn(t, second)))
	c.admin(t, 0, "certs remove app", "is revoked")
	for _, dir := range []string{app, second} {
		eventually(t, autoPatience, func() error {
			_, out := c.tidal(t, "certs", "enrol", "--dir", dir)
			return errors.Join(wantText(out, "this key is revoked"), wantText(fmt.Sprint(putWithFiles(dir, n4, "k")), "certificate"))
		})
	}
}

func wantText(got, want string) error {
	if !strings.Contains(got, want) {
		return fmt.Errorf("want %q in: %s", want, got)
	}
	return nil
}

// wantNoSecrets searches the nodes' data and logs and the backup for the token and for every private key.
func (c *cluster) wantNoSecrets(t *testing.T, token string) {
	t.Helper()
	raw, _ := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(token, "tidal1_"))
	secrets := [][]byte{[]byte(token[8:]), raw[34:66], []byte(base64.StdEncoding.EncodeToString(raw[34:66]))}
	public := map[string][]byte{}
	err := filepath.WalkDir(c.dir, func(path string, d fs.DirEntry, err error) error {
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
	if err != nil || !bytes.Contains(public[filepath.Join(c.dir, "backup.gz")], []byte("role/writer/app")) {
		t.Fatalf("the backup has no registry: %v", err)
	}
	for path, content := range public {
		if slices.ContainsFunc(secrets, func(s []byte) bool { return bytes.Contains(content, s) }) {
			t.Errorf("%s holds a secret", path)
		}
	}
}

func TestAutomaticClusterReturnsAfterEveryCertificateHasExpired(t *testing.T) {
	onDemand(t, "CERT_CASES", "certcases")
	t.Parallel()
	c := newAutomatic(t, "10s")
	c.joinByToken(t, c.nodes[3])
	c.dropFiles(t)
	dirs := []string{c.enrol(t, "app")}
	for _, n := range c.nodes {
		dirs = append(dirs, c.tlsDir(n))
	}
	for _, n := range c.nodes {
		n.kill()
	}
	awaitExpiry(t, dirs...)
	if code, out := c.tidal(t, "serve", "--check", "--config", c.nodes[3].config); code != 0 {
		t.Errorf("serve --check with an expired certificate: exit %d\n%s", code, out)
	}
	// One issuer without a quorum is enough for a node that is none.
	c.nodes[3].start(t, "")
	c.nodes[0].start(t, "")
	eventually(t, autoPatience, func() error { return wantText(fmt.Sprint(leafIn(t, dirs[4]).NotAfter.After(time.Now())), "true") })
	c.startAndAwait(t, c.nodes[1], c.nodes[2])
	eventually(t, autoPatience, func() error {
		_, out := c.asFolder(t, dirs[0], "rows put t0 k v -o json", c.nodes...)
		return errors.Join(c.health(0), c.health(3), wantText(out, "version"))
	})
}

func TestAutomaticRenewalsAndRotationRefuseNothing(t *testing.T) {
	onDemand(t, "CERT_CASES", "certcases")
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 4, joiners: 1, direct: true, liveTLS: true})
	c.startAll(t)
	tables := c.createTables(t, 1)
	admins := launch(t, c.targets()[:3], fleetOptions{tables: tables, perTable: 2, rate: 10})
	c.admin(t, 0, "certs auto on --life 20s --dir "+c.certs())
	c.joinByToken(t, c.nodes[3])
	l := c.startAutoLoad(t, c.nodes...)
	dirs := []string{l.goDir, l.filesDir}
	for _, n := range c.nodes {
		dirs = append(dirs, c.tlsDir(n))
	}
	awaitRenewals(t, 5, nil, dirs...) // 20 of nodes, and 10 of clients
	old := leafIn(t, l.goDir)
	oldRoot, _ := os.ReadFile(filepath.Join(c.certs(), "bundle.crt"))
	t.Log(c.admin(t, 0, "certs rotate --dir "+c.certs(), "the new root is trusted alone"))
	awaitRenewals(t, 1, nil, dirs...)
	newRoot, _ := os.ReadFile(filepath.Join(c.certs(), "bundle.crt"))
	for _, dir := range dirs {
		if bundle, _ := os.ReadFile(filepath.Join(dir, "bundle.crt")); !bytes.Equal(bundle, newRoot) || bytes.Equal(bundle, oldRoot) {
			t.Errorf("%s does not trust the new root alone", dir)
		}
	}
	l.refusedNothing(t)
	admins.stop()
	summarise(admins.writes(), time.Second).refusedNothing(t)
	if reloads, _ := os.ReadFile(l.reloads); len(reloads) < 6 || !bytes.Equal(old.RawSubjectPublicKeyInfo, leafIn(t, l.goDir).RawSubjectPublicKeyInfo) {
		t.Errorf("--exec ran %d times, or the key has changed", len(reloads))
	}
	c.admin(t, 0, "certs check --dir "+c.certs())
}

func TestAutomaticHoldersCatchUpWithAMissedRotation(t *testing.T) {
	onDemand(t, "CERT_CASES", "certcases")
	t.Parallel()
	c := newAutomatic(t, "15s")
	issuer, plain := c.nodes[2], c.nodes[3]
	c.joinByToken(t, plain)
	app := c.enrol(t, "app")
	c.dropFiles(t)
	for _, n := range []*node{issuer, plain} {
		n.kill()
		c.awaitDown(t, n)
	}
	// The first attempt pauses while it waits for the application, and is rolled back.
	c.admin(t, 8, "certs rotate --timeout 3s --dir "+c.certs(), "paused in phase trust")
	c.admin(t, 0, "certs rotate rollback --dir "+c.certs(), "the old authority is restored")
	c.admin(t, 0, "certs rotate --dir "+c.certs(), "the new root is trusted alone")
	awaitExpiry(t, app, c.tlsDir(issuer), c.tlsDir(plain))
	c.startAndAwait(t, issuer, plain)
	c.mustWriteAs(t, app, issuer)
	c.admin(t, 0, "certs issuer remove n1")
	c.admin(t, 0, "certs issuer remove n2", "should have two or more")
	eventually(t, autoPatience, func() error { return wantText(signerOf(t, c.tlsDir(plain)), issuer.id) })
}

func TestAutomaticIssuerWithAWrongClockOrRetiredRefusesNothing(t *testing.T) {
	onDemand(t, "CERT_CASES", "certcases")
	t.Parallel()
	c := newCluster(t, clusterOptions{direct: true, liveTLS: true})
	for i, faults := range []string{"", "", "issuer-clock=2h"} {
		c.nodes[i].start(t, faults)
	}
	c.healthy(t, autoPatience)
	c.createTables(t, 1)
	c.admin(t, 0, "certs auto on --life 20s --dir "+c.certs())
	l := c.startAutoLoad(t, c.nodes...)
	dirs := []string{l.goDir, l.filesDir, c.tlsDir(c.nodes[0]), c.tlsDir(c.nodes[1]), c.tlsDir(c.nodes[2])}
	notBy := func(nodes ...string) func(string, *x509.Certificate) {
		return func(dir string, leaf *x509.Certificate) {
			if slices.Contains(nodes, leaf.Issuer.SerialNumber) {
				t.Errorf("%s has a certificate from node %s", dir, leaf.Issuer.SerialNumber)
			}
		}
	}
	awaitRenewals(t, 2, notBy("n3"), dirs...)

	retired := c.registry(t).Issuers[0]
	c.admin(t, 0, "certs issuer remove "+retired.Node)
	c.admin(t, 0, "certs issuer list", "retired")
	eventually(t, autoPatience, func() error {
		var list api.RevocationList
		return errors.Join(c.getAny("/v1/certs/revoked", &list), wantText(fmt.Sprint(list), retired.Key))
	})
	awaitRenewals(t, 1, notBy(retired.Node, "n3"), dirs...)
	l.refusedNothing(t)
	if _, err := os.Stat(filepath.Join(c.tlsDir(c.nodes[0]), "issuer.key")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the retired issuer key: %v", err)
	}
}

func TestAutomaticCompromisedIssuerTakesNobodyDown(t *testing.T) {
	onDemand(t, "CERT_CASES", "certcases")
	t.Parallel()
	c := newAutomatic(t, "30d")
	stolen, plain := c.nodes[0], c.nodes[3]
	c.joinByToken(t, plain)
	app := c.enrol(t, "app")
	c.dropFiles(t)
	if signerOf(t, app) != stolen.id || signerOf(t, c.tlsDir(plain)) != stolen.id {
		t.Fatal("the first issuer was expected to sign")
	}
	c.mustWriteAs(t, app, c.nodes[1])
	plain.kill() // it misses the revocation of its issuer
	c.awaitDown(t, plain)
	copied := filepath.Join(c.dir, "copy")
	if err := os.CopyFS(copied, os.DirFS(app)); err != nil {
		t.Fatal(err)
	}
	c.admin(t, 0, "certs issuer remove n1 --compromised --yes --dir "+c.certs(), ": app", "tidal certs rotate")
	c.awaitCutOff(t, stolen)

	// The stolen node runs on, and is the first that everybody asks.
	c.startAndAwait(t, plain)
	c.mustWriteAs(t, app, plain)
	if err := putWithFiles(copied, c.nodes[1], "k"); err == nil {
		t.Error("a certificate from the revoked issuer is accepted")
	}
	stolen.kill()
	c.admin(t, 0, "node remove n1 --dead --timeout 2m")
	c.admin(t, 0, "certs issuer add n4 --dir "+c.certs(), "signed by n2, n3, n4")

	// Its id can join again, with a new key.
	if err := os.RemoveAll(filepath.Join(c.dir, stolen.id)); err != nil {
		t.Fatal(err)
	}
	c.joinByToken(t, stolen)
}

// awaitCutOff waits until a node that still runs has lost its lease, as the second node sees it.
func (c *cluster) awaitCutOff(t *testing.T, n *node) {
	t.Helper()
	eventually(t, autoPatience, func() error {
		_, out := c.tidal(t, c.asAdminAt(c.nodes[1:2], "certs", "token", "node", n.id)...) // refused while the node is live
		return wantText(out, "tidal1_")
	})
}

func TestAutomaticRegistryOutlastsReplacementRecoveryAndRestore(t *testing.T) {
	onDemand(t, "CERT_CASES", "certcases")
	t.Parallel()
	c := newAutomatic(t, "15s")
	founders, lost := c.founders(), c.nodes[2]
	app, gone := c.enrol(t, "app"), c.enrol(t, "gone")
	c.admin(t, 0, "certs remove client/gone")
	c.dropFiles(t)
	remove := func(paths ...string) {
		for _, path := range paths {
			if err := os.RemoveAll(path); err != nil {
				t.Fatal(err)
			}
		}
	}
	renewsAsBefore := func(nodes ...*node) {
		t.Helper()
		awaitExpiry(t, app)
		c.mustWriteAs(t, app, nodes...)
		c.mustRedeem(t, "no token at all", 5, "this key is revoked", "certs", "enrol", "--dir", gone)
	}

	t.Log("a node loses its volume")
	lost.kill()
	c.awaitDown(t, lost)
	remove(filepath.Join(c.dir, lost.id), c.tlsDir(lost))
	c.mustRedeem(t, c.token(t, "node replace n3 --yes"), 0, "has its certificate", "join", "-", "--config", lost.config)
	c.startAndAwait(t, lost)
	c.admin(t, 0, "certs issuer add n3 --dir "+c.certs(), "signed by n1, n2, n3")
	backup := filepath.Join(c.dir, "backup.gz")
	c.admin(t, 0, "backup create "+backup)

	t.Log("the cluster is recovered from one disk")
	for _, n := range founders {
		n.kill()
	}
	if code, out := c.tidal(t, "cluster", "recover", "--data", filepath.Join(c.dir, "n1"), "--yes"); code != 0 {
		t.Fatalf("recover: exit %d\n%s", code, out)
	}
	c.startAndAwait(t, founders[0])
	c.joinEmpty(t, founders[1])
	renewsAsBefore(founders[:2]...)

	t.Log("all data is lost, and restored into a new cluster")
	for _, n := range founders {
		n.kill()
		remove(filepath.Join(c.dir, n.id))
		if err := os.WriteFile(n.config, []byte(c.toml(n)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.startAll(t)
	c.admin(t, 0, "backup restore "+backup, "restored the registry")
	renewsAsBefore(founders...)
}
