package pki

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidal/pki/certrules"
)

// Loads holds the results of a Keypair's reloads.
type Loads struct {
	Taken  uint64    // successful loads, including the first
	Failed uint64    // failed loads
	Since  time.Time // time of the last successful load
	// Problem is the error of the last reload. It is nil if that reload succeeded or found the
	// files unchanged.
	Problem error
}

// loads guards Loads and serializes reloads.
type loads struct {
	sync.Mutex
	Loads
	checked    time.Time
	configured Configured
}

// Loads returns the reload statistics.
func (k *Keypair) Loads() Loads {
	k.loads.Lock()
	defer k.loads.Unlock()
	return k.loads.Loads
}

// Reload loads the files if their content has changed, and reports whether it did. Modification
// times are ignored. New files apply from the next handshake. If they are invalid, the previous set
// stays in use and the next call tries again.
func (k *Keypair) Reload(now time.Time) (changed bool, err error) {
	k.loads.Lock()
	defer k.loads.Unlock()
	return k.reloadLocked(now)
}

func (k *Keypair) reloadLocked(now time.Time) (changed bool, err error) {
	k.loads.checked = now
	if k.held != nil {
		return k.activateHeld(now), nil
	}
	k.compareConfigured()
	if m := k.current.Load(); m != nil && m.sum == k.files.sum() {
		k.loads.Problem = nil
		return false, nil
	}
	if err = k.loadStable(now); err != nil {
		k.loads.Failed++
		k.loads.Problem = err
		return false, err
	}
	k.loads.Taken++
	k.loads.Since = now
	k.loads.Problem = nil
	return true, nil
}

// loadStable loads the files. If that fails and the files have changed in the meantime, it tries
// again, because it may have read a mix of old and new files.
func (k *Keypair) loadStable(now time.Time) (err error) {
	for range 5 {
		before := k.files.sum()
		if err = k.load(now, before); err == nil || k.files.sum() == before {
			break
		}
	}
	return err
}

// reloadIfDue reloads the files, unless they were already checked within the given interval. An
// error is stored in Loads.Problem.
func (k *Keypair) reloadIfDue(every time.Duration) {
	k.loads.Lock()
	defer k.loads.Unlock()
	if now := time.Now(); now.Sub(k.loads.checked) >= every {
		_, _ = k.reloadLocked(now) // the error is kept in Loads.Problem
	}
}

// Renewed reloads the files at most once per interval, and returns the number of successful loads.
func (k *Keypair) Renewed(every time.Duration) uint64 {
	k.reloadIfDue(every)
	return k.Loads().Taken
}

// sum returns a hash of the files' content. If a file is unreadable, it returns zero, and
// Keypair.load reports the error later.
func (f Files) sum() (sum [sha256.Size]byte) {
	h := sha256.New()
	f = f.inEffect()
	for _, path := range []string{f.CA, f.Cert, f.Key} {
		if path == "" {
			continue
		}
		data, err := readPEM(path, anyMode)
		if err != nil {
			return sum
		}
		_ = binary.Write(h, binary.BigEndian, uint64(len(data))) // writing to a hash cannot fail
		h.Write(data)
	}
	h.Sum(sum[:0])
	return sum
}

// Chain returns the current certificate and the intermediates sent with it, or nil for a client
// without a certificate.
func (k *Keypair) Chain() []*x509.Certificate { return k.current.Load().chain }

// Issuers returns the issuers of the current certificate, including its root from the trust bundle.
func (k *Keypair) Issuers() []*x509.Certificate {
	m := k.current.Load()
	if len(m.chain) == 0 {
		return nil
	}
	issuers := slices.Clone(m.chain[1:])
	if root := issuerOf(m.chain[len(m.chain)-1], m.trusted); root != nil {
		issuers = append(issuers, root)
	}
	return issuers
}

// Roots returns the trust bundle that is in use.
func (k *Keypair) Roots() []*x509.Certificate { return k.current.Load().trusted }

// Shown is implemented by connections that want to know which certificate the server presented in
// their handshake.
type Shown interface {
	Show(leaf *x509.Certificate)
}

// ClientTLS returns a long-lived client configuration. Each handshake uses the current certificate,
// key and roots. Handshakes reload the files at the given interval, and also after a failed
// verification, so renewals take effect automatically. If the client dials a host name, the
// server's certificate must cover that name. If it dials an IP address, any node of the cluster is
// accepted, because crypto/tls passes only DNS names to VerifyConnection.
func (k *Keypair) ClientTLS(every time.Duration) *tls.Config {
	c := k.NodeTLS("")
	c.RootCAs = nil
	// RootCAs cannot change while a configuration is in use, so VerifyConnection verifies against
	// the current roots.
	c.InsecureSkipVerify = true
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		k.reloadIfDue(every)
		var err error
		if cs.VerifiedChains, err = verifyServer(&cs, k.current.Load().roots); err != nil {
			k.reloadIfDue(0) // new roots may just have been installed
			cs.VerifiedChains, err = verifyServer(&cs, k.current.Load().roots)
		}
		if err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: cs.PeerCertificates, Err: err}
		}
		return k.Names(&cs, "")
	}
	return c
}

func verifyServer(cs *tls.ConnectionState, roots *x509.CertPool) ([][]*x509.Certificate, error) {
	return verify(cs.PeerCertificates[0], x509.VerifyOptions{
		DNSName:       cs.ServerName,
		Roots:         roots,
		Intermediates: certrules.Pool(cs.PeerCertificates[1:]...),
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	})
}

// Serial returns a certificate's serial number in hex, padded to 32 digits.
func Serial(c *x509.Certificate) string { return fmt.Sprintf("%032x", c.SerialNumber) }

// ValidUntil returns the earliest expiry in a chain, or the zero time for an empty chain.
func ValidUntil(chain []*x509.Certificate) time.Time {
	var end time.Time
	for _, c := range chain {
		if end.IsZero() || c.NotAfter.Before(end) {
			end = c.NotAfter
		}
	}
	return end
}

// Held is a node's certificate chain and roots in memory. The node can use them even if its disk is
// too full to store them.
type Held struct {
	// Files.Key is the path from which the private key is read. The other paths in Files appear
	// only in messages.
	Files        Files
	Roots, Chain []*x509.Certificate
	// Bridge is an extra certificate that the node sends as a server, so that clients that trust
	// only the previous root accept it. It comes from RootKey.CertifySuccessor, and may be nil.
	Bridge *x509.Certificate
}

// HoldServer is LoadServer for certificates in memory.
func HoldServer(h Held, cluster, node string, now time.Time) (*Keypair, error) {
	if err := errors.Join(CheckCluster(cluster), checkNode(node)); err != nil {
		return nil, err
	}
	k := &Keypair{cluster: cluster, node: node}
	if _, err := k.Hold(h, now); err != nil {
		return nil, err
	}
	_, err := k.Reload(now)
	return k, err
}

// Hold validates the certificates in h as LoadServer would, and keeps them for the next Reload to
// activate. From then on, Reload reads no files. Hold reports whether the certificates differ from
// those that it already holds.
func (k *Keypair) Hold(h Held, now time.Time) (changed bool, _ error) {
	k.loads.Lock()
	defer k.loads.Unlock()
	sum := h.sum()
	if k.held != nil && k.held.sum == sum {
		return false, nil
	}

	key, err := readKey(h.Files.Key)
	if err != nil {
		return false, err
	}
	m := &material{files: h.Files, sum: sum, trusted: h.Roots, roots: certrules.Pool(h.Roots...)}
	if m.cert, m.chain, err = makePair(h.Files, key, h.Chain, verifyFor{m.roots, now, Identity{Node: k.node}.keyUsages()}); err != nil {
		return false, err
	}

	if err = k.checkIdentity(h.Files, m.cert.Leaf); err != nil {
		return false, err
	}
	if err = checkDialled(h.Files, m.cert.Leaf); err != nil {
		return false, err
	}

	if h.Bridge != nil {
		m.bridged = withBridges(m.cert, h.Bridge)
	}
	m.server = k.serverConfig(m)

	k.files = h.Files
	k.held = m
	return true, nil
}

func (h *Held) sum() [sha256.Size]byte {
	all := slices.Concat(h.Roots, h.Chain)
	if h.Bridge != nil {
		all = append(all, h.Bridge)
	}
	return sha256.Sum256(certrules.EncodePEM(all...))
}

// activateHeld activates the certificates that were given to Hold, and reports whether they are
// new. The caller must have locked k.loads.
func (k *Keypair) activateHeld(now time.Time) bool {
	k.loads.Problem = nil
	if k.current.Swap(k.held) == k.held {
		return false
	}
	k.loads.Taken++
	k.loads.Since = now
	return true
}
