package delivery

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/pki/handshake"
)

const handshakeLimit = 10 * time.Second

// endpoint is the state of one address of a node, as handshakes show it.
type endpoint struct {
	address *url.URL
	chain   []*x509.Certificate
	// With this alert the server refuses the recipe's client certificate, or demands one that the recipe lacks.
	refusal error
	// The server refuses clients of these roots, although they are in the folder's bundle.
	wronglyRefused []*x509.Certificate
	// The server accepts clients of these roots, although they have left the bundle.
	wronglyAccepted []*x509.Certificate
}

// checkTrust fails if the server's trust differs from the folder's bundle.
func (e endpoint) checkTrust() error {
	if len(e.wronglyRefused) > 0 {
		return fmt.Errorf("%s refuses clients of the authority %q", e.address.Host, e.wronglyRefused[0].Subject.CommonName)
	}
	if len(e.wronglyAccepted) > 0 {
		return fmt.Errorf("%s still accepts clients of the authority %q", e.address.Host, e.wronglyAccepted[0].Subject.CommonName)
	}
	return nil
}

// checkServes fails unless the server presents one of the leaves, and trusts the folder's bundle.
func (e endpoint) checkServes(leaves ...*x509.Certificate) error {
	if !slices.ContainsFunc(leaves, e.chain[0].Equal) {
		return fmt.Errorf("%s serves the serial number %s instead of %s", e.address.Host, pki.Serial(e.chain[0]), pki.Serial(leaves[0]))
	}
	return e.checkTrust()
}

func (e endpoint) hasExpired() bool { return hasExpired(e.chain) }

func shakeHands(ctx context.Context, address *url.URL, own ...tls.Certificate) (handshake.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeLimit)
	defer cancel()
	return handshake.Try(ctx, address, own)
}

func (f *folder) endpointsOf(ctx context.Context, h holder) ([]endpoint, error) {
	var all []endpoint
	for _, address := range h.Served {
		found, err := f.examine(ctx, address)
		if err != nil {
			return nil, fmt.Errorf("%s makes no handshake at %s: %w", h, address.Host, err)
		}
		all = append(all, found)
	}
	return all, nil
}

// examine finds out what an address serves. If it asks clients for a certificate, it also tries one
// from each authority whose key is in the folder.
func (f *folder) examine(ctx context.Context, address *url.URL) (endpoint, error) {
	first, err := shakeHands(ctx, address, f.client...)
	found := endpoint{address: address, chain: first.Chain, refusal: first.Refusal}
	if err != nil || !first.AsksForCertificate || !f.hasAuthority() {
		return found, err
	}
	for _, name := range []string{"ca", "ca-next", "ca-old"} {
		err = f.tryAuthority(ctx, &found, filepath.Join(f.dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return found, err
		}
	}
	return found, nil
}

func (f *folder) tryAuthority(ctx context.Context, found *endpoint, dir string) error {
	issuer, err := tls.LoadX509KeyPair(filepath.Join(dir, "intermediate.crt"), filepath.Join(dir, "intermediate.key"))
	if err != nil || time.Now().After(issuer.Leaf.NotAfter) {
		return err
	}
	root, err := pki.ReadCert(filepath.Join(dir, "root.crt"))
	if err != nil {
		return err
	}
	isAccepted, err := f.acceptsClientOf(ctx, found.address, &issuer)
	if err != nil || isAccepted == slices.ContainsFunc(f.bundle, root.Equal) {
		return err
	}
	if !isAccepted {
		found.wronglyRefused = append(found.wronglyRefused, root)
		return nil
	}
	// Some servers ask for a certificate, and do not verify it in the handshake.
	acceptsAnybody, err := f.acceptsClientOf(ctx, found.address, nil)
	if !acceptsAnybody {
		found.wronglyAccepted = append(found.wronglyAccepted, root)
	}
	return err
}

// acceptsClientOf makes a handshake with a certificate that exists only for this purpose. A new
// authority has signed nothing else at the time when its trust must be proven. The key never leaves
// this function. With a nil issuer, the certificate signs itself.
func (f *folder) acceptsClientOf(ctx context.Context, address *url.URL, issuer *tls.Certificate) (bool, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return false, err
	}
	template := &x509.Certificate{
		NotBefore:   time.Now().Add(-certrules.Backdate),
		NotAfter:    time.Now().Add(time.Hour),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	template.Subject.CommonName = "tidal trust check"
	if len(f.client) > 0 && f.client[0].Leaf.Subject.CommonName != "" { // The server may admit only certain names.
		template.Subject.CommonName = f.client[0].Leaf.Subject.CommonName
	}
	// Without a host name, OpenSSL holds a dotted common name against the root's name constraints.
	template.DNSNames = []string{"localhost"}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	leaf, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	if err != nil {
		return false, err
	}
	chain := append([][]byte{leaf}, issuer.Certificate...)
	result, err := shakeHands(ctx, address, tls.Certificate{Certificate: chain, PrivateKey: key})
	return result.Refusal == nil, err
}
