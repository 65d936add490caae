package pki_test

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"slices"
	"testing"

	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/pki/certrules"
)

// withRevoked returns a directory with nodes a to c, and a client billing whose key is revoked.
func withRevoked(t *testing.T) (dir string, p pki.Plan, lost *x509.Certificate) {
	t.Helper()
	dir, p = t.TempDir(), abc()
	p.Clients = []pki.Client{{Name: "billing", Role: "writer"}}
	mustGen(t, dir, p, start())
	lost = cert(t, dir+"/clients/billing/tls.crt")
	if err := pki.RecordRevoked(t.Context(), dir, []string{certrules.KeyOf(lost)}, start()); err != nil {
		t.Fatal(err)
	}
	return dir, p, lost
}

func TestDirectoryNeverSignsRevokedKey(t *testing.T) {
	dir, p, lost := withRevoked(t)
	r, err := pki.Renew(t.Context(), dir, pki.Renewal{All: true}, start())
	if want := []string{"node/a", "node/b", "node/c", "client/admin"}; err != nil || !slices.Equal(renewed(r), want) {
		t.Errorf("renewed %v, %v; want %v", renewed(r), err, want)
	}
	_, err = pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"client/billing"}}, start())
	wantError(t, err, fault.Refused, "was revoked", "--rekey")
	_, err = pki.Gen(t.Context(), dir, p, start())
	wantError(t, err, fault.Refused, "was revoked")
	billing := pki.Plan{Cluster: "prod", Clients: p.Clients, Overwrite: true}
	if _, err = pki.MakeRequest(t.Context(), dir, billing, start()); err != nil {
		t.Fatal(err)
	}
	_, err = pki.SignRequest(t.Context(), dir, dir+"/clients/billing/tls.csr", billing, start())
	wantError(t, err, fault.Refused, "was revoked")
	if _, err = pki.StartRotation(t.Context(), dir, start()); err == nil {
		_, err = pki.SwitchAuthority(t.Context(), dir, start())
	}
	if err != nil || !cert(t, dir+"/clients/billing/tls.crt").Equal(lost) {
		t.Errorf("the revoked key has a new certificate, or %v", err)
	}
	if err = os.Remove(dir + "/clients/billing/tls.crt"); err != nil {
		t.Fatal(err)
	}
	_, err = pki.Gen(t.Context(), dir, p, start())
	wantError(t, err, fault.Refused, "was revoked")
}

func TestSurveyShowsRevokedUntilRekey(t *testing.T) {
	dir, _, _ := withRevoked(t)
	if all, err := pki.Survey(dir, start()); err != nil || pki.Worst(all) != pki.StateRevoked {
		t.Errorf("%+v, %v", all, err)
	}
	if _, err := pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"client/billing"}, Rekey: true}, start()); err != nil {
		t.Fatal(err)
	}
	if all, err := pki.Survey(dir, start()); err != nil || pki.Worst(all) != pki.StateOK {
		t.Errorf("with a new key: %+v, %v", all, err)
	}
}

func TestRevokedKeyIsRefusedInEveryCertificate(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	k, err := pki.LoadServer(pki.NodeFiles(dir, "a"), "prod", "a", start())
	if err != nil {
		t.Fatal(err)
	}
	inter := cert(t, dir+"/ca/intermediate.crt")
	refused := func(node string) bool {
		return k.Revoked(&tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert(t, dir+"/nodes/"+node+"/tls.crt"), inter}}) != nil
	}
	k.Revoke([]string{pki.Serial(cert(t, dir+"/nodes/c/tls.crt"))})
	k.RevokeKeys([]string{certrules.Fingerprint(cert(t, dir+"/nodes/b/tls.crt").RawSubjectPublicKeyInfo)})
	if _, err = pki.Renew(t.Context(), dir, pki.Renewal{All: true}, start()); err != nil {
		t.Fatal(err)
	}
	if !refused("b") || refused("c") {
		t.Errorf("after a renewal, the revoked key is refused: %t; the key of the revoked serial: %t", refused("b"), refused("c"))
	}
	k.RevokeKeys([]string{certrules.KeyOf(inter)})
	if !refused("c") {
		t.Error("a certificate under a revoked key is accepted")
	}
}
