package pki_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"maps"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"tidal/node/kit/fault"
	"tidal/pki"
)

func renewed(r pki.Report) []string {
	var all []string
	for _, f := range r.Files {
		if f.State == "renewed" {
			all = append(all, f.Kind+"/"+f.Name)
		}
	}
	return all
}

func TestRenewReplacesOnlyDueCertificates(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	before := tree(t, dir)
	r, err := pki.Renew(t.Context(), dir, pki.Renewal{}, start().Add(200*day))
	if err != nil || r.Made() != 0 || !maps.Equal(before, tree(t, dir)) {
		t.Fatalf("with half its life left: %v, %v", renewed(r), err)
	}
	old := cert(t, dir+"/nodes/a/tls.crt")
	late := start().Add(300 * day)
	r, err = pki.Renew(t.Context(), dir, pki.Renewal{}, late)
	want := []string{"node/a", "node/b", "node/c", "client/admin"}
	if err != nil || !slices.Equal(renewed(r), want) {
		t.Fatalf("renewed %v, %v; want %v", renewed(r), err, want)
	}
	after := tree(t, dir)
	for name, data := range before {
		if name != "serials.jsonl" && (after[name] == data) != ((name[:3] != "nod" && name[:3] != "cli") || name[len(name)-3:] == "key") {
			t.Errorf("%s changed, or did not", name)
		}
	}
	c := cert(t, dir+"/nodes/a/tls.crt")
	if diff := cmp.Diff(old.DNSNames, c.DNSNames); diff != "" {
		t.Error(diff)
	}
	if !slices.EqualFunc(old.IPAddresses, c.IPAddresses, net.IP.Equal) || old.URIs[0].String() != c.URIs[0].String() {
		t.Errorf("addresses or identity changed: %v %v", c.IPAddresses, c.URIs)
	}
	if old.SerialNumber.Cmp(c.SerialNumber) == 0 || !c.NotAfter.Equal(late.Add(397*day)) {
		t.Errorf("serial %x, ends %s", c.SerialNumber, c.NotAfter)
	}
	if _, err = pki.LoadServer(pki.NodeFiles(dir, "a"), "prod", "a", late); err != nil {
		t.Error(err)
	}
}

// A certificate is due in the last third of its lifetime, however short. Backdating does not count.
func TestCertificateIsDueInLastThirdOfLifetime(t *testing.T) {
	for _, life := range []time.Duration{time.Minute, 10 * time.Minute, 2 * time.Hour, 90 * day} {
		dir := t.TempDir()
		p := abc()
		p.Life = life
		mustGen(t, dir, p, start())
		c := cert(t, dir+"/nodes/a/tls.crt")
		for after, want := range map[time.Duration]bool{0: false, life*2/3 - time.Second: false, life*2/3 + time.Second: true, life: true} {
			if got := pki.Due(c, start().Add(after)); got != want {
				t.Errorf("with a life of %s, after %s: due %t", life, after, got)
			}
		}
		if r, err := pki.Renew(t.Context(), dir, pki.Renewal{Life: life}, start()); err != nil || r.Made() > 0 {
			t.Errorf("with a life of %s a new one is renewed: %v, %v", life, renewed(r), err)
		}
	}
	// Certificates of other CAs are hardly backdated.
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := cert(t, foreign(t, key, func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = start().Add(-30*time.Second), start().Add(time.Hour)
	}))
	if pki.Due(c, start().Add(39*time.Minute)) || !pki.Due(c, start().Add(41*time.Minute)) {
		t.Error("a foreign certificate of an hour is not due after 40 minutes")
	}
}

// A certificate that has expired is renewed like any other: nothing of it need be
// valid but its names. Its key may be elsewhere.
func TestExpiredCertificateIsRenewed(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	if err := os.Remove(dir + "/nodes/b/tls.key"); err != nil {
		t.Fatal(err)
	}
	pub := cert(t, dir+"/nodes/b/tls.crt").PublicKey
	late := start().Add(500 * day)
	r, err := pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"node/a", "node/b"}}, late)
	if err != nil || !slices.Equal(renewed(r), []string{"node/a", "node/b"}) {
		t.Fatalf("renewed %v, %v", renewed(r), err)
	}
	if _, err = pki.LoadServer(pki.NodeFiles(dir, "a"), "prod", "a", late); err != nil {
		t.Error(err)
	}
	if diff := cmp.Diff(pub, cert(t, dir+"/nodes/b/tls.crt").PublicKey); diff != "" {
		t.Error(diff)
	}
	_, err = pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"node/b"}, Rekey: true}, late)
	wantError(t, err, fault.Config, "nodes/b/tls.key", "is not here", "tidal certs csr")
	_, err = pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"node/z"}}, late)
	wantError(t, err, fault.Usage, `"node/z"`, "tidal certs check")
	_, err = pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"node/a"}, All: true}, late)
	wantError(t, err, fault.Usage, "some are named")
}

func TestRekeyReplacesKeyAndCertificate(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	before := tree(t, dir)
	if _, err := pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"node/a"}, Rekey: true}, start()); err != nil {
		t.Fatal(err)
	}
	after := tree(t, dir)
	for name, data := range before {
		changes := name == "nodes/a/tls.key" || name == "nodes/a/tls.crt" || name == "serials.jsonl"
		if (after[name] != data) != changes {
			t.Errorf("%s changed, or did not", name)
		}
	}
	if _, err := pki.LoadServer(pki.NodeFiles(dir, "a"), "prod", "a", start()); err != nil {
		t.Error(err)
	}
}

// The intermediate keeps its key, so old and new leaves are valid under the same root.
func TestRenewedIntermediateKeepsItsKey(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	late := start().Add(640 * day)
	_, err := pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"node/a"}}, late)
	wantError(t, err, fault.Refused, "has 90 days left", "tidal certs renew ca")
	r, err := pki.Renew(t.Context(), dir, pki.Renewal{}, late)
	if err != nil || len(renewed(r)) != 5 || renewed(r)[0] != "intermediate/" {
		t.Fatalf("renewed %v, %v", renewed(r), err)
	}
	early := t.TempDir()
	mustGen(t, early, abc(), start())
	if _, err = pki.Renew(t.Context(), early, pki.Renewal{What: []string{"ca"}}, start().Add(day)); err != nil {
		t.Fatal(err)
	}
	more := plan(pki.Node{ID: "d"})
	mustGen(t, early, more, start().Add(day))
	for _, id := range []string{"a", "d"} {
		if _, err = pki.LoadServer(pki.NodeFiles(early, id), "prod", id, start().Add(day)); err != nil {
			t.Error(err)
		}
	}
	if err = os.Remove(early + "/ca/root.key"); err != nil {
		t.Fatal(err)
	}
	_, err = pki.Renew(t.Context(), early, pki.Renewal{What: []string{"ca"}}, start().Add(day))
	wantError(t, err, fault.Config, "root.key", "put it back")
	r, err = pki.Renew(t.Context(), early, pki.Renewal{}, start().Add(550*day))
	if err != nil || len(r.Notes) != 1 || len(renewed(r)) != 5 {
		t.Errorf("without the root's key: renewed %v, notes %v, %v", renewed(r), r.Notes, err)
	}
}

func TestRenewRefusesForeignFolders(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	if err := errors.Join(os.Rename(dir+"/nodes/a", dir+"/nodes/x"), os.Rename(dir+"/nodes/b", dir+"/nodes/a")); err != nil {
		t.Fatal(err)
	}
	before := tree(t, dir)
	_, err := pki.Renew(t.Context(), dir, pki.Renewal{All: true}, start().Add(time.Hour))
	wantError(t, err, fault.Config, "nodes/a/tls.crt", "spiffe://prod/node/b", "folder of node/a")
	if !maps.Equal(before, tree(t, dir)) {
		t.Error("a refused run changed something")
	}
}

func TestRenewKeepsTheLifetimeThatWasAsked(t *testing.T) {
	dir, p := t.TempDir(), abc()
	p.Life = 90 * day
	mustGen(t, dir, p, start())
	for _, step := range []struct {
		at   time.Duration
		what []string
		want time.Duration
	}{
		{80 * day, []string{"node/a"}, 90 * day},
		{690 * day, []string{"node/a"}, 40 * day}, // the intermediate ends then
		{720 * day, []string{"ca", "node/a"}, 90 * day},
	} {
		if _, err := pki.Renew(t.Context(), dir, pki.Renewal{What: step.what}, start().Add(step.at)); err != nil {
			t.Fatal(err)
		}
		if got := pki.Lifetime(cert(t, dir+"/nodes/a/tls.crt")); got != step.want {
			t.Errorf("on day %d: %v, want %v", step.at/day, got, step.want)
		}
	}
}
