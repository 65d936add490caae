package pki_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net/url"
	"strings"
	"testing"
	"time"

	"tidal/pki"
	"tidal/pki/certrules"
)

func newNodeIssuer(t *testing.T, s pki.Scope) (pki.NodeIssuer, []byte) {
	t.Helper()
	dir := t.TempDir()
	if _, err := pki.InitCA(t.Context(), dir, "prod", s, time.Now()); err != nil {
		t.Fatal(err)
	}
	root, err := pki.OpenRoot(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	public, _ := x509.MarshalPKIXPublicKey(key.Public())
	c, err := root.CertifyIssuer(t.Context(), "a", public, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return pki.NodeIssuer{Root: root.Certificate(), Cert: c, Key: key}, public
}

// The certificates are signed without this package, as the thief of an issuer key would.
func TestNodeIssuerCannotVouchForAnAdminOrEveryNode(t *testing.T) {
	issuer, _ := newNodeIssuer(t, pki.Scope{})
	for path, allowed := range map[string]bool{"role/writer/app": true, "node/b": true, "role/admin/admin": false, "node/*": false} {
		uri, _ := url.Parse("spiffe://prod/" + path)
		der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{URIs: []*url.URL{uri}}, issuer.Cert, issuer.Key.Public(), issuer.Key)
		if err != nil {
			t.Fatal(err)
		}
		leaf, _ := x509.ParseCertificate(der)
		cs := &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{leaf, issuer.Cert, issuer.Root}}}
		if _, _, err = pki.ClientRole(cs, "prod"); strings.HasPrefix(path, "node/") {
			_, err = pki.PeerNode(cs, "prod")
		}
		if (err == nil) != allowed || (err != nil && !strings.Contains(err.Error(), "the issuer of node a may not sign")) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestAutomaticCertificateHasItsLifetimeAndNamesItsKeyInTheSerial(t *testing.T) {
	issuer, public := newNodeIssuer(t, pki.Scope{})
	c, err := issuer.Issue(t.Context(), pki.Identity{Cluster: "prod", Role: "reader", Name: "app"}, nil, public, 10*time.Second, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if serial, key := pki.Serial(c), certrules.Fingerprint(public); serial[16:] != key[:16] || pki.Lifetime(c) != 10*time.Second {
		t.Errorf("serial %s, key %s, lifetime %s", serial, key, pki.Lifetime(c))
	}
}

func TestNodeNamesRefusesWhatTheRootMayNotSign(t *testing.T) {
	issuer, _ := newNodeIssuer(t, pki.Scope{Allow: []string{"example.com"}})
	for name, allowed := range map[string]bool{"D.Example.com": true, "10.1.2.3": true, "d.example.org": false, "notexample.com": false, "203.0.113.1": true} {
		if names, err := pki.NodeNames(issuer.Root, []string{name}); (err == nil) != allowed || (allowed && names[0] != strings.ToLower(name)) {
			t.Errorf("%s: %v, %v", name, names, err)
		}
	}
}
