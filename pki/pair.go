package pki

import (
	"crypto"
	"crypto/x509"
)

// pair is the certificate and the key in the folder of a node or client.
type pair struct {
	certs      []*x509.Certificate // all certificates in tls.crt
	key        crypto.Signer       // nil if the key is kept on another machine
	leaf       *x509.Certificate   // the certificate that matches key, or else certs[0]
	keyMatches bool                // whether leaf matches key
}

func (r *run) pair(folder string) (pair, error) {
	certs, err := readCerts(r.dir.join(folder + "/tls.crt"))
	if err != nil {
		return pair{}, err
	}
	p := pair{certs: certs, leaf: certs[0]} // also returned if reading the key fails
	if p.key, err = r.key(folder + "/tls.key"); err != nil || p.key == nil {
		return p, err
	}
	if leaf := leafOf(certs, p.key); leaf != nil {
		p.leaf, p.keyMatches = leaf, true
	}
	return p, nil
}

// broken reports whether the folder has a private key that matches none of its certificates.
func (p pair) broken() bool { return p.key != nil && !p.keyMatches }

// rekey queues the replacement of a pair's key. The caller must queue the new certificate next.
//
// The key and the certificate are two files, which cannot change atomically, and a node may load
// them at any time. So rekey first writes both the old and the new certificate to tls.crt, and then
// replaces the key. A node selects whichever certificate matches the key that it finds.
func (r *run) rekey(folder string, old pair, key crypto.Signer, next *x509.Certificate) error {
	w, err := writeKey(folder+"/tls.key", key)
	if err != nil {
		return err
	}
	if old.keyMatches {
		r.writes = append(r.writes, writeCerts(folder+"/tls.crt", append(chainOf(old.leaf, old.certs), next, r.ca.inter)...))
	}
	r.writes = append(r.writes, w)
	return nil
}

// keep adds the pair p to the report as kept. If an interrupted rekey has left two leaf
// certificates in tls.crt, it removes the one that does not match the key.
func (r *run) keep(o subject, p pair) {
	leaves := 0
	for _, c := range p.certs {
		if !c.IsCA {
			leaves++
		}
	}
	path := o.folder() + "/tls.crt"
	if leaves > 1 && p.keyMatches {
		r.writes = append(r.writes, writeCerts(path, chainOf(p.leaf, p.certs)...))
	}
	r.add(o.kind, o.name, "kept", path, p.leaf)
}
