package pki

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki/certrules"
)

// leaf is a certificate that the plan asks for.
type leaf struct {
	id     Identity
	names  []Name
	within []string
	life   time.Duration
	serial *big.Int // chosen at random if nil

	noCommonName bool
}

func (l leaf) isNode() bool { return l.id.Node != "" }

func (l leaf) kind() string   { return subjectOf(l.id).kind }
func (l leaf) name() string   { return subjectOf(l.id).name }
func (l leaf) folder() string { return subjectOf(l.id).folder() }

func (l leaf) String() string { return l.kind() + " " + l.name() }

// subjectName returns the certificate's subject. tidal ignores it; other systems, such as
// PostgreSQL, take the common name as the user.
func (l leaf) subjectName() pkix.Name {
	name := l.id.Node
	unit := "node"
	switch {
	case l.id.Node == AnyNode:
		name = "every node of " + l.id.Cluster
	case !l.isNode():
		name = l.id.Name
		unit = l.id.Role
	}
	// If the common name contains a dot, OpenSSL treats it as a host name, and rejects it under the
	// root's name constraints. The suffix keeps it from looking like a host name.
	if strings.Contains(name, ".") {
		name = fmt.Sprintf("%.50s (%s)", name, unit)
	}
	if l.noCommonName {
		name = ""
	}
	return pkix.Name{CommonName: name, OrganizationalUnit: []string{unit}, Organization: []string{l.id.Cluster}}
}

func (r *run) prepareLeaves() error {
	for _, l := range r.leaves {
		for _, n := range l.names {
			if n.Note != "" && !slices.Contains(r.report.Notes, n.Note) {
				r.report.Notes = append(r.report.Notes, n.Note)
			}
		}
		there, err := r.dir.exists(l.folder() + "/tls.crt")
		if err != nil {
			return err
		}
		if there && !r.plan.Overwrite {
			err = r.keepLeaf(l)
		} else {
			err = r.makeLeaf(l)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *run) makeLeaf(l leaf) error {
	if r.ca.interKey == nil {
		return badFile(r.dir.join(interKeyFile), "put it back for this run", "is missing, and it signs the certificate of %s", l)
	}
	if r.plan.Overwrite {
		return r.replaceLeaf(l)
	}
	key, err := r.keyOrNew(l.folder() + "/tls.key") // reuse a key that a killed run left behind
	if err != nil {
		return err
	}
	c, err := r.issue(l, key.Public())
	if err != nil {
		return err
	}
	r.addSigned(l.kind(), l.name(), l.folder()+"/tls.crt", c, r.ca.inter)
	return nil
}

// replaceLeaf creates a new key and certificate, overwriting existing ones.
func (r *run) replaceLeaf(l leaf) error {
	key, err := newKey()
	if err != nil {
		return err
	}
	c, err := r.issue(l, key.Public())
	if err != nil {
		return err
	}
	old, _ := r.pair(l.folder()) // The error is ignored, because a pair that cannot be read cannot be in use.
	if err = r.rekey(l.folder(), old, key, c); err != nil {
		return err
	}
	r.addSigned(l.kind(), l.name(), l.folder()+"/tls.crt", c, r.ca.inter)
	return nil
}

// keepLeaf checks that the existing certificate for l satisfies the plan, and reports it as kept.
// The private key may be missing, because the operator may have moved it to the machine that uses
// it.
func (r *run) keepLeaf(l leaf) error {
	f := leafFiles(r.dir.path, l.folder())
	p, err := r.pair(l.folder())
	if err != nil {
		return err
	}

	if p.broken() {
		return badFile(f.Cert, overwriteHint, "was not made for the private key beside it")
	}
	if r.revoked[certrules.KeyOf(p.leaf)] {
		return refused(f.Cert, "the key of %s was revoked", l)
	}

	c := p.leaf
	chain := ownChainOf(p.leaf, p.certs)
	if err := verifyLeaf(f, chain, verifyFor{r.roots, r.now, l.id.keyUsages()}); err != nil {
		return withOverwriteHint(err)
	}

	if id, err := identityOf(c); err != nil || id != l.id {
		return refused(f.Cert, "it is the certificate of %s, and %s is asked for", uriOf(c), l.id)
	}
	lacks := slices.DeleteFunc(nameTexts(l.names), func(name string) bool { return slices.Contains(certrules.NamesOf(c), name) })
	isOutsideConstraints := slices.ContainsFunc(l.names, func(n Name) bool { return !permits(r.ca.root, n) })
	if len(lacks) > 0 && isOutsideConstraints { // --overwrite would not help.
		return refuseOutsideConstraints(r.ca.root, l, nil)
	}
	if len(lacks) > 0 {
		return refused(f.Cert, "the certificate of %s is there and is not valid for %s", l, strings.Join(lacks, ", "))
	}
	if l.noCommonName && c.Subject.CommonName != "" {
		return refused(f.Cert, "the certificate of %s is there and has a common name", l)
	}

	r.keep(subjectOf(l.id), p)
	return nil
}

const overwriteHint = "--overwrite makes new keys and certificates for the nodes and clients named on the command line"

func refused(path, format string, args ...any) error {
	return &Error{Code: fault.Refused, Message: path + ": " + fmt.Sprintf(format, args...), Hint: overwriteHint}
}

func withOverwriteHint(err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		return &Error{Code: fault.Refused, Message: e.Message, Hint: overwriteHint, Err: err}
	}
	return err
}

func uriOf(c *x509.Certificate) string { return uriTexts(c.URIs) }

// pair is the certificate and the key in the folder of a node or client.
type pair struct {
	certs      []*x509.Certificate // all certificates in tls.crt
	key        crypto.Signer       // nil if the key is kept on another machine
	leaf       *x509.Certificate   // the certificate that matches key, or else certs[0]
	keyMatches bool                // whether leaf matches key
}

func (r *run) pair(folder string) (pair, error) {
	certs, err := ReadCerts(r.dir.join(folder + "/tls.crt"))
	if err != nil {
		return pair{}, err
	}
	p := pair{certs: certs, leaf: certs[0]} // also returned if reading the key fails
	if p.key, err = r.key(folder + "/tls.key"); err != nil || p.key == nil {
		return p, err
	}
	if leaf := leafOf(certs, p.key); leaf != nil {
		p.leaf = leaf
		p.keyMatches = true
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
