package pki

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
)

// Renewal holds the options of Renew.
type Renewal struct {
	// What selects certificates as node/ID, client/NAME or ca (the intermediate). If it is empty,
	// those that are due are renewed.
	What []string
	// All selects all nodes and clients, whether they are due or not.
	All bool
	// Rekey also replaces the private keys.
	Rekey bool
	// Life is the lifetime of the new certificates. Zero keeps that of the old ones.
	Life time.Duration
	// Shorten permits a renewal even if the authority has much less time left than the requested
	// lifetime. The new certificates then expire together with the authority.
	Shorten bool
}

// renewHint is the remedy for an expired certificate.
const renewHint = "renew it where it was made: tidal certs renew, then bring the new tls.crt here"

// Due reports whether a certificate should be renewed: less than a third of its
// life is left.
func Due(c *x509.Certificate, now time.Time) bool { return c.NotAfter.Sub(now) < Lifetime(c)/3 }

// Lifetime returns the time from the signing of a certificate to its expiry. It does not count the
// hour by which tidal backdates the certificates of nodes and clients.
func Lifetime(c *x509.Certificate) time.Duration {
	life := c.NotAfter.Sub(c.NotBefore)
	if id, err := identityOf(c); err == nil && issuedByTidal(c, id.Cluster) {
		life -= certrules.Backdate
	}
	return life
}

// renewalLife returns the lifetime for the renewal of a certificate, which is the lifetime that was
// originally requested.
func (r *run) renewalLife(p pair) (time.Duration, error) {
	life := Lifetime(p.leaf)
	// If the certificate expires at the same time as its issuer, its lifetime was cut short. Look
	// up the requested lifetime in serials.jsonl.
	if chain := chainOf(p.leaf, p.certs); len(chain) > 1 && chain[1].NotAfter.Equal(p.leaf.NotAfter) {
		signed, err := readLog[serialRecord](r.dir.join(serialsFile))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
		// This is a fallback, because release 0.2.0 did not log the requested lifetime.
		life = max(life, leafLife)
		if i := slices.IndexFunc(signed, func(s serialRecord) bool { return s.Serial == Serial(p.leaf) && s.Asked > 0 }); i >= 0 {
			life = time.Duration(signed[i].Asked) * time.Second
		}
	}
	return min(max(life, minLife), interLife), nil
}

// Renew reissues certificates in dir, even expired ones, with the same names and identity. Unless
// w.Rekey is set, the private keys stay the same and need not be present. Repeating the call
// completes an interrupted run. A certificate whose key is revoked is skipped, unless w.What names
// it. In that case Renew fails without w.Rekey.
func Renew(ctx context.Context, dir string, w Renewal, now time.Time) (Report, error) {
	return renew(ctx, directory{path: dir}, w, now)
}

func renew(ctx context.Context, d directory, w Renewal, now time.Time) (Report, error) {
	cluster, err := clusterOf(d.path, "")
	if err != nil {
		return Report{}, err
	}
	if w.All && len(w.What) > 0 {
		return Report{}, usage("give one of the two", "all certificates are to be renewed, and some are named")
	}
	if _, err = leafLifeOf(w.Life); err != nil {
		return Report{}, err
	}
	r := newRun(ctx, d, Plan{Cluster: cluster}, now)
	r.ca.mayShorten = w.Shorten
	return r.work(r.prepareRoot, func() error { return r.renewIntermediate(w) }, r.prepareBundle, func() error { return r.renewLeaves(w) })
}

// renewIntermediate renews the intermediate if w selects it. If w selects nothing, the intermediate
// is renewed when it is due. It keeps its key, so existing leaves stay valid.
func (r *run) renewIntermediate(w Renewal) error {
	if err := r.prepareIntermediate(); err != nil {
		return err
	}

	named := slices.Contains(w.What, "ca")
	hasSelection := len(w.What) > 0 || w.All
	selectedByDefault := !hasSelection && Due(r.ca.inter, r.now)
	if !named && !selectedByDefault {
		return nil
	}

	switch {
	case r.ca.rootKey == nil && !named:
		r.report.Notes = append(r.report.Notes, "the intermediate is due, and "+r.dir.join(rootKeyFile)+", which signs it, is not here")
		return nil
	case r.ca.rootKey == nil:
		return badFile(r.dir.join(rootKeyFile), "put it back for this run", "is missing, and it signs the intermediate")
	case r.ca.interKey == nil:
		return badFile(r.dir.join(interKeyFile), "put it back for this run", "is missing, and the intermediate keeps its key")
	}

	c, err := newIntermediate(r.ctx, r.plan.Cluster, r.ca.interKey, &r.ca, r.now)
	if err != nil {
		return err
	}
	r.ca.inter = c
	r.report.Files = slices.DeleteFunc(r.report.Files, func(f Result) bool { return f.Kind == "intermediate" })
	r.addSigned("intermediate", "", interCert, c)
	r.markRenewed()
	return nil
}

// markRenewed changes the state of the report's last entry to renewed.
func (r *run) markRenewed() { r.report.Files[len(r.report.Files)-1].State = "renewed" }

func (r *run) renewLeaves(w Renewal) error {
	all, err := r.dir.leaves()
	if err != nil {
		return err
	}
	for _, what := range w.What {
		if what != "ca" && !slices.ContainsFunc(all, func(o subject) bool { return o.String() == what }) {
			return usage("tidal certs check lists the certificates", "there is no certificate of %q in %s: name a client, node/ID or ca", clip.Input(strings.TrimPrefix(what, "client/")), r.dir.path)
		}
	}
	for _, o := range all {
		if err := r.renewLeaf(o, w); err != nil {
			return err
		}
	}
	return nil
}

// renewLeaf renews a certificate if w selects it. If w selects nothing, the certificate is renewed
// when it is due or does not match its key.
func (r *run) renewLeaf(o subject, w Renewal) error {
	p, err := r.pair(o.folder())
	if err != nil {
		return err
	}

	named := slices.Contains(w.What, o.String())
	if !named && r.skipRevoked(o, p.leaf) {
		return nil
	}
	selected := named || w.All
	if !selected && len(w.What) == 0 {
		selected = Due(p.leaf, r.now) || p.broken()
	}
	if !selected {
		r.keep(o, p)
		return nil
	}

	l, err := leafLike(p.leaf, o, r.plan.Cluster, r.dir.join(o.folder()+"/tls.crt"))
	if err != nil {
		return err
	}
	l.life = w.Life
	if l.life == 0 {
		if l.life, err = r.renewalLife(p); err != nil {
			return err
		}
	}

	key, pub, err := r.renewKey(o.folder()+"/tls.key", p, w.Rekey)
	if err != nil {
		return err
	}
	if r.ca.interKey == nil {
		return badFile(r.dir.join(interKeyFile), "put it back for this run", "is missing, and it signs the certificate of %s", l)
	}

	next, err := r.issue(l, pub)
	if err != nil {
		return err
	}
	if key != nil {
		if err = r.rekey(o.folder(), p, key, next); err != nil {
			return err
		}
	}

	r.addSigned(o.kind, o.name, o.folder()+"/tls.crt", next, r.ca.inter)
	r.markRenewed()
	return nil
}

// renewKey returns the public key for the new certificate, and the private key if it generated one.
func (r *run) renewKey(name string, p pair, rekey bool) (crypto.Signer, crypto.PublicKey, error) {
	switch {
	case p.broken() && rekey:
		return nil, p.key.Public(), nil
	case p.broken():
		return nil, nil, badFile(r.dir.join(name), "tidal certs renew --rekey signs a certificate for this key", "is not the key of the certificate beside it")
	case !rekey:
		return nil, p.leaf.PublicKey, nil
	case p.key == nil:
		return nil, nil, badFile(r.dir.join(name), "on its machine: tidal certs csr with another --dir; here: tidal certs sign --overwrite", "is not here, so it cannot be replaced here")
	}
	key, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	return key, key.Public(), nil
}

// leafLike returns a leaf with the identity and names of an existing certificate.
func leafLike(c *x509.Certificate, o subject, cluster, path string) (leaf, error) {
	id, err := identityOf(c)
	if err != nil {
		return leaf{}, badFile(path, "tidal certs gen --overwrite makes one with an identity", "%s", err)
	}
	if id.Cluster != cluster || o != subjectOf(id) {
		return leaf{}, badFile(path, "put each certificate back into its own folder", "is the certificate of %s, and this is the folder of %s of cluster %s", id, o, cluster)
	}
	l := leaf{id: id}
	l.noCommonName = !l.isNode() && c.Subject.CommonName == ""
	for _, d := range c.DNSNames {
		l.names = append(l.names, Name{DNS: d})
	}
	for _, ip := range c.IPAddresses {
		a, ok := netip.AddrFromSlice(ip)
		if !ok {
			return leaf{}, badFile(path, "", "holds an invalid IP address")
		}
		l.names = append(l.names, Name{IP: a.Unmap()})
	}
	return l, nil
}

// subject identifies a node or client, and thereby its folder.
type subject struct{ kind, name string }

func (o subject) String() string { return o.kind + "/" + o.name }
func (o subject) folder() string { return o.kind + "s/" + o.name }

// Shared is the name of the AnyNode certificate and of its folder. It is not a valid node id, so it
// cannot clash with one.
const Shared = "_shared"

func subjectOf(id Identity) subject {
	switch id.Node {
	case "":
		return subject{"client", id.Name}
	case AnyNode:
		return subject{"node", Shared}
	}
	return subject{"node", id.Node}
}

// leaves returns the nodes and clients that have a certificate in the directory.
func (d directory) leaves() ([]subject, error) {
	var all []subject
	for _, kind := range []string{"node", "client"} {
		entries, err := os.ReadDir(d.join(kind + "s"))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fileError(d.join(kind+"s"), err)
		}
		for _, e := range entries {
			o := subject{kind, e.Name()}
			there, err := d.exists(o.folder() + "/tls.crt")
			if err != nil {
				return nil, err
			}
			if there && !strings.HasPrefix(e.Name(), ".") {
				all = append(all, o)
			}
		}
	}
	return all, nil
}
