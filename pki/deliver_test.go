package pki_test

import (
	"os"
	"path/filepath"
	"testing"

	"tidal/node/kit/fault"
	"tidal/pki"
)

// deliveredTo returns a directory, and node a on a machine of its own with copies of its files.
func deliveredTo(t *testing.T) (dir string, f pki.Files, k *pki.Keypair) {
	t.Helper()
	dir, machine := t.TempDir(), t.TempDir()
	mustGen(t, dir, abc(), start())
	from := pki.NodeFiles(dir, "a")
	f = pki.Files{CA: machine + "/bundle.crt", Cert: machine + "/tls.crt", Key: machine + "/tls.key", Delivered: machine + "/delivered"}
	copyTo(t, f.CA, from.CA)
	copyTo(t, f.Cert, from.Cert)
	copyTo(t, f.Key, from.Key)
	k, err := pki.LoadServer(f, "prod", "a", start())
	if err != nil {
		t.Fatal(err)
	}
	return dir, f, k
}

func copyTo(t *testing.T, to, from string) {
	t.Helper()
	text, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func public(t *testing.T, path string) []byte {
	t.Helper()
	text, err := pki.PublicPEM(path)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestDeliveredFileStandsInUntilConfiguredOneChanges(t *testing.T) {
	dir, f, k := deliveredTo(t)
	path := pki.NodeFiles(dir, "a").Cert
	for _, how := range []string{"delivered", "delivered", "copied", "delivered"} {
		if _, err := pki.Renew(t.Context(), dir, pki.Renewal{All: true}, start()); err != nil {
			t.Fatal(err)
		}
		if how == "copied" {
			copyTo(t, f.Cert, path)
		} else if err := k.Deliver(nil, public(t, path), start()); err != nil {
			t.Fatal(err)
		}
		if changed, err := k.Reload(start()); err != nil || !changed || !k.Leaf().Equal(cert(t, path)) {
			t.Errorf("the %s certificate is not in use: %v", how, err)
		}
		if restarted, err := pki.LoadServer(f, "prod", "a", start()); err != nil || !restarted.Leaf().Equal(cert(t, path)) {
			t.Errorf("the %s certificate is not in use after a restart: %v", how, err)
		}
	}
	if left := tree(t, f.Delivered); len(left) != 1 {
		t.Errorf("%d delivered files are left, want 1", len(left))
	}
}

func TestUnusableDeliveryChangesNothing(t *testing.T) {
	dir, f, k := deliveredTo(t)
	other := t.TempDir()
	mustGen(t, other, abc(), start())
	if _, err := pki.Renew(t.Context(), dir, pki.Renewal{All: true}, start()); err != nil {
		t.Fatal(err)
	}
	renewed := pki.NodeFiles(dir, "a").Cert
	wantError(t, k.Deliver(public(t, other+"/bundle.crt"), nil, start()), fault.Refused, "no root in the delivered bundle has signed it")
	wantError(t, k.Deliver(nil, public(t, pki.NodeFiles(dir, "b").Cert), start()), fault.Refused, "the delivered certificate: no certificate in it fits")
	wantError(t, k.Deliver(nil, public(t, renewed), start().Add(500*day)), fault.Refused, "expired")
	wantError(t, k.Deliver([]byte("text"), nil, start()), fault.Usage, "the delivered bundle")
	k.Revoke([]string{pki.Serial(cert(t, renewed))})
	wantError(t, k.Deliver(nil, public(t, renewed), start()), fault.Refused, "revoked")
	if err := os.Mkdir(filepath.Join(filepath.Dir(f.Cert), "..data"), 0o700); err != nil {
		t.Fatal(err)
	}
	wantError(t, k.Deliver(nil, public(t, renewed), start()), fault.Refused, "Kubernetes Secret")
	if changed, err := k.Reload(start()); changed || err != nil || len(tree(t, f.Delivered)) > 0 {
		t.Errorf("changed: %t, %v; files: %v", changed, err, tree(t, f.Delivered))
	}
}
