package pki

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"tidal/pki/certrules"
)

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
	if m.cert, m.chain, err = makePair(h.Files, key, h.Chain, verifyPair{m.roots, now, Identity{Node: k.node}.keyUsages()}); err != nil {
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
