package pki

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"slices"
	"strings"
	"time"
)

// A bridge is a root that its predecessor has cross-signed. Nodes send it after their own chain, so
// that a client with the former trust bundle still verifies them. No node can tell whether a client
// needs it: etcd's client library, for example, rereads its certificate for each handshake, and
// keeps the bundle that it has read at its start.

const (
	// bridgeFile lies in the folder of the authority whose root it certifies.
	bridgeFile = "bridge.crt"
	// maxRetiredSigners limits the bridges, each of which is part of every handshake.
	maxRetiredSigners = 2
)

// CrossSign has the old root of a rotation sign the new one. The retired roots that are still in the
// directory sign it too, because a client may outlast several rotations. From then on, each node
// certificate of the new authority is written with these bridges. CrossSign does nothing if they
// exist, if the new authority is active, or if the key of the old root is not in the directory.
func CrossSign(ctx context.Context, dir string, now time.Time) (Rotation, error) {
	return rotate(ctx, directory{path: dir}, now, (*rotating).crossSign)
}

func (r *rotating) crossSign() error {
	if err := r.checkStarted(); err != nil {
		return err
	}
	path := nextDir + "/" + bridgeFile
	exists, err := r.dir.exists(path)
	if err != nil || exists || r.switched || r.old.rootKey == nil {
		return err
	}

	retired, err := r.readRetired()
	if err != nil {
		return err
	}
	var bridges []*x509.Certificate
	for _, signer := range append([]authority{r.old}, retired...) {
		// A bridge outlasts its signer, because a connection ends with the earliest expiry in its chain.
		bridge, err := signer.certifySuccessor(r.ctx, r.next.root, r.next.root.NotAfter)
		if err != nil {
			return err
		}
		bridges = append(bridges, bridge)
	}
	r.writes = append(r.writes, writeCerts(path, bridges...))
	return nil
}

// readRetired returns the most recent retired authorities that can still sign.
func (r *rotating) readRetired() ([]authority, error) {
	entries, err := os.ReadDir(r.dir.path)
	if err != nil {
		return nil, fileError(r.dir.path, err)
	}
	var retired []authority
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), retiredPrefix) {
			continue
		}
		// The operator was asked to delete this folder, so its damage must not stop a rotation.
		former, err := r.readInactive(entry.Name())
		if err == nil && former.rootKey != nil && r.now.Before(former.root.NotAfter) {
			retired = append(retired, former)
		}
	}

	slices.SortFunc(retired, func(a, b authority) int { return b.root.NotBefore.Compare(a.root.NotBefore) })
	return retired[:min(len(retired), maxRetiredSigners)], nil
}

func (a *authority) certifySuccessor(ctx context.Context, next *x509.Certificate, until time.Time) (*x509.Certificate, error) {
	return sign(ctx, &x509.Certificate{
		RawSubject:            next.RawSubject,
		PublicKey:             next.PublicKey,
		SubjectKeyId:          next.SubjectKeyId,
		URIs:                  next.URIs,
		NotBefore:             next.NotBefore,
		NotAfter:              until,
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLen:            1,
		KeyUsage:              x509.KeyUsageCertSign,
	}, a.root, a.rootKey)
}

// bridgesAbove returns the bridges among certs that continue a chain.
func bridgesAbove(chain, certs []*x509.Certificate) []*x509.Certificate {
	last := chain[len(chain)-1]
	return slices.DeleteFunc(slices.Clone(certs), func(c *x509.Certificate) bool {
		return !isBridge(c) || last.CheckSignatureFrom(c) != nil
	})
}

// isBridge reports whether a certificate has the name of one of tidal's roots, and is not self-signed.
func isBridge(c *x509.Certificate) bool {
	words := strings.Fields(c.Subject.CommonName)
	namesRoot := len(words) > 2 && words[0] == "tidal" && words[2] == "root"
	return c.IsCA && namesRoot && c.CheckSignatureFrom(c) != nil
}

// ownChainOf is chainOf without a bridge, so that the chain leads only to its own root.
func ownChainOf(leaf *x509.Certificate, certs []*x509.Certificate) []*x509.Certificate {
	return chainOf(leaf, slices.DeleteFunc(slices.Clone(certs), isBridge))
}

// withBridges returns the certificate that a server presents if it has bridges, and otherwise nil.
func withBridges(pair *tls.Certificate, bridges ...*x509.Certificate) *tls.Certificate {
	if len(bridges) == 0 {
		return nil
	}
	bridged := &tls.Certificate{Certificate: slices.Clone(pair.Certificate), PrivateKey: pair.PrivateKey, Leaf: pair.Leaf}
	for _, bridge := range bridges {
		bridged.Certificate = append(bridged.Certificate, bridge.Raw)
	}
	return bridged
}

// appendBridges adds the bridges of the active authority to a node's new chain.
func (d directory) appendBridges(chain []*x509.Certificate) []*x509.Certificate {
	stored, _ := ReadCerts(d.join(caDir + "/" + bridgeFile)) // An authority without a predecessor has none.
	return append(chain, bridgesAbove(chain, stored)...)
}
