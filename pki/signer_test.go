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

	"tidal/node/kit/fault"
	"tidal/pki"
)

// authorities make the authority of a cluster, each in the way of a release.
func authorities() map[string]func(t *testing.T, dir, cluster string) {
	return map[string]func(*testing.T, string, string){
		"0.1.0": func(t *testing.T, dir, cluster string) {
			t.Helper()
			if err := pki.InitCA010(t.Context(), dir, cluster, time.Now()); err != nil {
				t.Fatal(err)
			}
		},
		"this one": func(t *testing.T, dir, cluster string) {
			t.Helper()
			if _, err := pki.InitCA(t.Context(), dir, cluster, pki.Scope{AnyName: true}, time.Now()); err != nil {
				t.Fatal(err)
			}
		},
	}
}

// forged signs a certificate with the authority of a directory, for whatever URI.
func forged(t *testing.T, dir, id string) pki.Files {
	t.Helper()
	u, err := url.Parse(id)
	if err != nil {
		t.Fatal(err)
	}
	return mint(t, dir, func(c *x509.Certificate) { c.URIs = []*url.URL{u} })
}

// An authority is valid only for its own cluster, even in another cluster's trust bundle: staging's key gives no access
// to prod.
func TestAuthorityIsValidOnlyForItsCluster(t *testing.T) {
	for release, makeAuthority := range authorities() {
		t.Run(release, func(t *testing.T) {
			prod, staging := t.TempDir(), t.TempDir()
			makeAuthority(t, prod, "prod")
			makeAuthority(t, staging, "staging")
			for dir, cluster := range map[string]string{prod: "prod", staging: "staging"} {
				mustGen(t, dir, pki.Plan{Cluster: cluster, Nodes: []pki.Node{{ID: "a"}, {ID: "b"}}}, time.Now())
			}
			if _, err := pki.AddRoots(t.Context(), prod, staging+"/ca/root.crt", time.Now()); err != nil {
				t.Fatal(err)
			}
			a, b := server(t, prod, "a"), server(t, prod, "b")
			admin, bare := client(t, pki.ClientFiles(prod, "admin")), client(t, pki.Files{CA: prod + "/bundle.crt"})
			for _, k := range []*pki.Keypair{b, admin, bare} {
				if m := meet(t, a.ServerTLS(), k.ClientTLS(time.Hour), "localhost"); m.dialError != nil || m.acceptError != nil {
					t.Fatalf("prod among itself: %v, %v", m.dialError, m.acceptError)
				}
			}

			for _, id := range []string{"spiffe://prod/node/a", "spiffe://prod/role/admin/eve"} {
				f := forged(t, staging, id)
				pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
				if err != nil {
					t.Fatal(err)
				}
				dial := bare.NodeTLS("")
				dial.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
				if m := meet(t, b.ServerTLS(), dial, "localhost"); m.acceptError == nil {
					t.Errorf("a node lets in %s", id)
				}
				listen := &tls.Config{Certificates: []tls.Certificate{pair}}
				for who, conf := range map[string]*tls.Config{
					"a node": b.NodeTLS(""), "a node, of its peer": b.NodeTLS("a"), "a client": admin.ClientTLS(time.Hour),
					"a client without a certificate": bare.ClientTLS(time.Hour),
				} {
					if m := meet(t, listen, conf, "localhost"); m.dialError == nil {
						t.Errorf("%s takes the server %s", who, id)
					}
				}
				if x := exam(t, answer(t, listen), "localhost", "", admin, time.Now()); x.Failed() == nil {
					t.Errorf("certs verify takes the server %s", id)
				}
				f.CA = prod + "/bundle.crt"
				if _, err = pki.LoadClient(f, time.Now()); err == nil {
					t.Errorf("a client loads %s", id)
				}
				if why, err := admin.Foreign(f.Cert); err != nil || why == "" {
					t.Errorf("certs revoke takes %s for one of this cluster, %v", id, err)
				}
			}

			f := forged(t, staging, "spiffe://prod/node/a")
			f.CA = prod + "/bundle.crt"
			if _, err := pki.LoadServer(f, "prod", "a", time.Now()); err == nil {
				t.Error("a node serves with it")
			}
			take(t, f.Cert, prod+"/nodes/a/tls.crt")
			take(t, f.Key, prod+"/nodes/a/tls.key")
			if e := survey(t, prod, time.Now())["node/a"]; e.State != pki.StateBroken {
				t.Errorf("certs check finds it %s", e.State)
			}
			if _, err := pki.Gen(t.Context(), prod, plan(pki.Node{ID: "a"}), time.Now()); err == nil {
				t.Error("certs gen keeps it")
			}
		})
	}
}

// An external CA may sign for any cluster, regardless of its trust domain.
func TestExternalAuthorityMaySignForAnyCluster(t *testing.T) {
	dir := currentCerts(t)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	corp := cert(t, foreign(t, key, func(c *x509.Certificate) {
		c.Subject.CommonName, c.IsCA, c.BasicConstraintsValid = "Corp Root", true, true
		c.URIs = []*url.URL{{Scheme: "spiffe", Host: "corp"}}
	}))
	leaf := cert(t, dir+"/nodes/a/tls.crt")
	cs := &tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}, VerifiedChains: [][]*x509.Certificate{{leaf, corp}}}
	if err = server(t, dir, "b").Names(cs, "a"); err != nil {
		t.Error(err)
	}
}

// For a cross-signed intermediate, a chain through another cluster's root does not bypass a revocation.
func TestCrossSignedChainDoesNotBypassRevocation(t *testing.T) {
	prod, staging := currentCerts(t), t.TempDir()
	mustGen(t, staging, pki.Plan{Cluster: "staging", Nodes: []pki.Node{{ID: "a"}}}, time.Now())
	b := server(t, prod, "b")
	leaf, inter := cert(t, prod+"/nodes/a/tls.crt"), cert(t, prod+"/ca/intermediate.crt")
	own, other := cert(t, prod+"/ca/root.crt"), cert(t, staging+"/ca/root.crt")
	cs := &tls.ConnectionState{
		PeerCertificates: []*x509.Certificate{leaf, inter},
		VerifiedChains:   [][]*x509.Certificate{{leaf, inter, other}, {leaf, inter, own}},
	}
	if err := b.Names(cs, "a"); err != nil {
		t.Fatal(err)
	}
	b.Revoke([]string{pki.Serial(own)})
	if err := b.Names(cs, "a"); err == nil || !strings.Contains(err.Error(), "was revoked") {
		t.Errorf("under a revoked root: %v", err)
	}
}

// Programs such as etcd check only the trust bundle. They are safe because each cluster has its own root and no command
// signs for another cluster.
func TestNoCommandSignsForAnotherCluster(t *testing.T) {
	for release, makeAuthority := range authorities() {
		t.Run(release, func(t *testing.T) {
			dir, host := t.TempDir(), t.TempDir()
			makeAuthority(t, dir, "prod")
			staging := pki.Plan{Cluster: "staging", Nodes: []pki.Node{{ID: "a"}}}
			mustGen(t, dir, plan(pki.Node{ID: "a"}), time.Now())
			mustGen(t, host, staging, time.Now())
			_, err := pki.Gen(t.Context(), dir, staging, time.Now())
			wantError(t, err, fault.Refused, `authority of cluster "prod"`)
			_, err = pki.Issue(t.Context(), dir, staging, time.Now())
			wantError(t, err, fault.Refused, "authority of cluster prod")
			_, err = pki.InitCA(t.Context(), dir, "staging", pki.Scope{}, time.Now())
			wantError(t, err, fault.Refused, `authority of cluster "prod"`)
			if _, err = pki.MakeRequest(t.Context(), host, staging, time.Now()); err != nil {
				t.Fatal(err)
			}
			_, err = pki.SignRequest(t.Context(), dir, host+"/nodes/a/tls.csr", pki.Plan{Nodes: staging.Nodes, Overwrite: true}, time.Now())
			wantError(t, err, fault.Refused, "asks to be spiffe://staging/node/a")
			take(t, host+"/nodes/a/tls.crt", dir+"/nodes/a/tls.crt")
			take(t, host+"/nodes/a/tls.key", dir+"/nodes/a/tls.key")
			for _, w := range []pki.Renewal{{All: true}, {All: true, Rekey: true}} {
				_, err = pki.Renew(t.Context(), dir, w, time.Now())
				wantError(t, err, fault.Config, "nodes/a/tls.crt: is the certificate of spiffe://staging/node/a")
			}
			if _, err = pki.StartRotation(t.Context(), dir, time.Now()); err != nil {
				t.Fatal(err)
			}
			_, err = pki.SwitchAuthority(t.Context(), dir, time.Now())
			wantError(t, err, fault.Config, "nodes/a/tls.crt: is the certificate of spiffe://staging/node/a")

			roots := x509.NewCertPool()
			roots.AddCert(cert(t, dir+"/ca/root.crt"))
			inter := x509.NewCertPool()
			inter.AddCert(cert(t, host+"/ca/intermediate.crt"))
			if _, err = cert(t, host+"/clients/admin/tls.crt").Verify(x509.VerifyOptions{Roots: roots, Intermediates: inter, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err == nil {
				t.Error("a program that trusts this cluster lets in a client of the other")
			}
		})
	}
}
