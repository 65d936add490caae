package delivery_test

import (
	"bufio"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"tidal/pki/certrules"
)

const lifetime = 90 * day

// teamAuthority is an authority that tidal has not made.
type teamAuthority struct {
	site        *site
	name        string
	certificate *x509.Certificate
	key         crypto.Signer
	// alter changes each certificate before the signer signs it.
	alter atomic.Pointer[func(*x509.Certificate)]
}

func (s *site) newKey() *ecdsa.PrivateKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.must(err)
	return key
}

// newAuthority writes NAME.crt, and starts a signer. The authority is ten years old. Without a parent it is a root.
func (s *site) newAuthority(name string, parent *teamAuthority, left time.Duration) *teamAuthority {
	a := &teamAuthority{site: s, name: name, key: s.newKey()}
	a.certificate = &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, PublicKey: a.key.Public(),
		NotBefore: time.Now().Add(-3650 * day), NotAfter: time.Now().Add(left),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	if parent == nil {
		parent = a
	}

	var err error
	a.certificate, err = parent.sign(a.certificate)
	s.must(err)
	s.write(name+".crt", string(certrules.EncodePEM(a.certificate)))
	a.startSigner()
	return a
}

func (a *teamAuthority) sign(template *x509.Certificate) (*x509.Certificate, error) {
	encoded, err := x509.CreateCertificate(rand.Reader, template, a.certificate, template.PublicKey, a.key)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(encoded)
}

// issue writes STEM.crt and STEM.key. Without usages, the certificate is for servers and clients.
func (a *teamAuthority) issue(stem, commonName string, age time.Duration, usages ...x509.ExtKeyUsage) {
	s := a.site
	if usages == nil {
		usages = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	}

	key := s.newKey()
	leaf, err := a.sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: commonName, Organization: []string{"Example"}}, PublicKey: key.Public(),
		DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-age), NotAfter: time.Now().Add(lifetime - age),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: usages,
	})
	s.must(err)
	encodedKey, err := x509.MarshalECPrivateKey(key)
	s.must(err)

	s.write(stem+".crt", string(certrules.EncodePEM(leaf)))
	s.write(stem+".key", string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: encodedKey})))
}

// signLine returns the key sign of a recipe. Its command reaches this process through two named pipes, so
// that the tests need no other program.
func (a *teamAuthority) signLine() string {
	return fmt.Sprintf(`sign = "cat >%[1]s.request; echo >%[1]s.asked; read done <%[1]s.answered; cat %[1]s.answer"`, a.site.path(a.name))
}

func (a *teamAuthority) startSigner() {
	s := a.site
	openPipe := func(suffix string) *os.File {
		s.must(syscall.Mkfifo(s.path(a.name+suffix), 0o600))
		pipe, err := os.OpenFile(s.path(a.name+suffix), os.O_RDWR, 0)
		s.must(err)
		return pipe
	}
	asked := openPipe(".asked")
	answered := openPipe(".answered")

	var signer sync.WaitGroup
	signer.Go(func() {
		defer answered.Close()
		for requests := bufio.NewScanner(asked); requests.Scan(); {
			if err := a.answer(); err != nil {
				s.t.Error(err)
			}
			fmt.Fprintln(answered)
		}
	})
	s.t.Cleanup(func() {
		_ = asked.Close()
		signer.Wait()
	})
}

// answer signs exactly what is requested, and then applies alter.
func (a *teamAuthority) answer() error {
	request, err := x509.ParseCertificateRequest(certrules.DecodePEM([]byte(a.site.read(a.name + ".request")))[0])
	if err != nil {
		return err
	}
	leaf, err := a.sign(&x509.Certificate{
		RawSubject: request.RawSubject, PublicKey: request.PublicKey, ExtraExtensions: request.Extensions,
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(lifetime),
	})
	if alter := a.alter.Load(); alter != nil && err == nil {
		leaf.RawSubject = nil
		(*alter)(leaf)
		leaf, err = a.sign(leaf)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(a.site.path(a.name+".answer"), certrules.EncodePEM(leaf), 0o600)
}

// teamSite is a site whose certificates come from a team's authority, through tls.sign.
type teamSite struct {
	*site

	ca *teamAuthority
}

func newTeamSite(t *testing.T, age time.Duration) *teamSite {
	t.Helper()
	s := &teamSite{site: newSite(t, 0)}
	s.ca = s.newAuthority("ca", nil, 365*day)
	s.issueAll(s.ca, age)

	s.editRecipe("certs/bundle.crt", "ca.crt")
	s.editRecipe("certs/clients/admin/tls", "operator")
	s.editRecipe(fmt.Sprintf(`owner = "%d"`, os.Getuid()), s.ca.signLine())
	return s
}

func (s *teamSite) issueAll(ca *teamAuthority, age time.Duration) {
	ca.issue("operator", "operator", day)
	for _, id := range []string{"a", "b"} {
		ca.issue(id+"/tls/tls", id, age, x509.ExtKeyUsageServerAuth)
		s.write(id+"/tls/bundle.crt", s.read(ca.name+".crt"))
	}
	s.loadAll()
}

func (s *site) loadAll() { s.sh("for n in a b; do cp -L $n/tls/* $n/loaded; done") }

// servePeers gives each node a second port, {peer_address}, with the files peer.crt, peer.key and peer-ca.crt.
func (s *site) servePeers(ca *teamAuthority, age time.Duration) {
	for _, id := range []string{"a", "b"} {
		ca.issue(id+"/tls/peer", "peer", age)
		s.write(id+"/tls/peer-ca.crt", s.read(ca.name+".crt"))
		address := s.serve(id, "peer", "peer-ca.crt").Listener.Addr()
		s.editRecipe(id+".address =", fmt.Sprintf("%[1]s.peer_address = %[2]q\n%[1]s.address =", id, address))
	}
	s.loadAll()
}

const peerTable = `
[clusters.db.tls.certificates.peer]
served = ["{peer_address}"]
cert_files = ["peer.crt"]
key_files = ["peer.key"]
ca_files = ["peer-ca.crt"]
`

// clientTable describes a client on the machines of both nodes, with its files in their folder.
const clientTable = `
[clusters.db.tls.clients.app]
hosts = ["a", "b"]
cert_files = ["app.crt"]
key_files = ["app.key"]
reload = "test ! -e {home}/app-fails && cp -L {home}/tls/app.* {home}/loaded"
`
