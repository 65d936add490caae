package pki

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki/certrules"
)

// maxNodes is the largest number of nodes that can get certificates in one call. It is four times
// the maximum cluster size.
const maxNodes = 200

// Plan is the desired content of a certificate directory.
type Plan struct {
	Cluster string
	Nodes   []Node
	// Clients does not have to include the client named admin, because Gen always creates it.
	Clients []Client
	// Overwrite replaces the existing keys and certificates of the plan's nodes and clients. It
	// never replaces the authority.
	Overwrite bool

	// SharedLeaf creates a single certificate with the names of all nodes. Its key can impersonate
	// any node.
	SharedLeaf bool

	// Life is the lifetime of node and client certificates. Zero means 397 days.
	Life time.Duration
}

// Node describes the certificate to issue for a node. The certificate is always valid for
// localhost, 127.0.0.1 and ::1 too.
type Node struct {
	ID     string
	Names  []string // host names and IP addresses by which it is dialled
	Within []string // additional domains for the name constraints of a new authority
}

// Client describes the certificate to issue for a client.
type Client struct {
	Name string
	Role string // one of Roles
	// NoCommonName leaves the common name out of the subject, also in all renewals. With authentication on,
	// etcd's JSON gateway refuses a certificate that has one.
	NoCommonName bool
}

// Report lists the files that a run created, changed or kept.
type Report struct {
	Cluster string   `json:"cluster"`
	Dir     string   `json:"dir"`
	Files   []Result `json:"files"`
	Notes   []string `json:"notes,omitempty"` // warnings, such as names that were normalized or are not portable
}

// Result is one certificate of a Report.
type Result struct {
	Kind     string    `json:"kind"`  // root, intermediate, bundle, node or client
	Name     string    `json:"name"`  // the node id or client name, if any
	State    string    `json:"state"` // made, renewed, removed, revoked or kept
	Path     string    `json:"path"`  // the certificate's file
	NotAfter time.Time `json:"not_after"`
	Serial   string    `json:"serial"` // hex
	Names    []string  `json:"names,omitempty"`
}

// Made returns how many certificates and bundles are new or changed.
func (r Report) Made() int {
	n := 0
	for _, f := range r.Files {
		if f.State != "kept" && f.State != string(StateRevoked) {
			n++
		}
	}
	return n
}

// Gen creates the missing files of a directory: the authority, the trust bundle, and a key and
// certificate for each node and client of the plan and for the client admin. Unless p.Overwrite is
// set, existing files are kept, so Gen is idempotent and completes an interrupted run. All
// certificates are signed and verified before the first write, so only an error of fault.Config can
// leave changes behind. Errors that the user can fix are of type *Error.
func Gen(ctx context.Context, dir string, p Plan, now time.Time) (Report, error) {
	return gen(ctx, directory{path: dir}, p, now)
}

func gen(ctx context.Context, d directory, p Plan, now time.Time) (Report, error) {
	if len(p.Nodes) == 0 || len(p.Nodes) > maxNodes {
		return Report{}, errors.Join(CheckCluster(p.Cluster),
			usage("name each node, as in --node a=node-a.example.com", "%d nodes are named, and 1 to %d can be made at once", len(p.Nodes), maxNodes))
	}
	leaves, err := p.leaves(Client{Name: "admin", Role: "admin"})
	if err != nil {
		return Report{}, err
	}
	if err = makeDir(d.path); err != nil {
		return Report{}, err
	}
	r := newRun(ctx, d, p, now)
	r.leaves = leaves
	r.scope = scope{leaves: leaves}
	return r.work(r.prepareRoot, r.prepareIntermediate, r.prepareBundle, r.prepareLeaves)
}

// leaves validates the plan and returns the certificates that it asks for. The nodes come first,
// then the clients that are passed as arguments, and then p.Clients.
func (p Plan) leaves(always ...Client) ([]leaf, error) {
	if err := CheckCluster(p.Cluster); err != nil {
		return nil, err
	}
	life, err := leafLifeOf(p.Life)
	if err != nil {
		return nil, err
	}

	var out []leaf
	for _, n := range p.Nodes {
		if err := checkNode(n.ID); err != nil {
			return nil, err
		}
		names, err := parseNames(append(slices.Clone(n.Names), "localhost", "127.0.0.1", "::1"))
		if err != nil {
			return nil, wrapUsage("node "+n.ID, err)
		}
		out = append(out, leaf{
			id:     Identity{Cluster: p.Cluster, Node: n.ID},
			names:  names,
			within: n.Within,
			life:   life,
		})
	}

	for _, c := range append(always, p.Clients...) {
		if err := checkClient(c.Name, c.Role); err != nil {
			return nil, err
		}
		out = append(out, leaf{id: Identity{Cluster: p.Cluster, Role: c.Role, Name: c.Name}, life: life, noCommonName: c.NoCommonName})
	}

	for i, l := range out {
		if slices.ContainsFunc(out[:i], func(o leaf) bool { return o.String() == l.String() }) {
			return nil, usage("name each once", "%s is named twice", l)
		}
	}
	if p.SharedLeaf {
		return mergeNodeLeaves(p.Cluster, out), nil
	}
	return out, nil
}

// mergeNodeLeaves replaces the node leaves with a single leaf that has all their names.
func mergeNodeLeaves(cluster string, leaves []leaf) []leaf {
	all := leaf{id: Identity{Cluster: cluster, Node: AnyNode}}
	out := []leaf{all}
	for _, l := range leaves {
		if !l.isNode() {
			out = append(out, l)
			continue
		}
		all.life = l.life
		all.within = append(all.within, l.within...)
		for _, n := range l.names {
			if !slices.ContainsFunc(all.names, n.same) {
				all.names = append(all.names, n)
			}
		}
	}
	out[0] = all
	return out
}

func wrapUsage(what string, err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return fmt.Errorf("%s: %w", what, err)
	}
	return &Error{Code: e.Code, Message: what + ": " + e.Message, Hint: e.Hint, Err: err}
}

// leafLifeOf validates a requested leaf lifetime; 0 selects the default.
func leafLifeOf(life time.Duration) (time.Duration, error) {
	if life == 0 {
		return leafLife, nil
	}
	if life < minLife || life > interLife {
		return 0, usage("the default, 397 days, suits most", "a lifetime of %s is out of range: use %s to %d days", life, minLife, interLife/(24*time.Hour))
	}
	return life, nil
}

// run is one operation that changes a certificate directory, such as Gen or Renew. One goroutine
// uses it, for one call.
//
// The method work locks the directory and calls a list of steps. A step reads files, signs
// certificates in memory, and queues writes. The writes are made only after all steps have
// succeeded. For example, Gen prepares the root, the intermediate, the bundle and the leaves. If
// the last leaf has a name that the root may not sign, no file is written. The writes are ordered
// so that repeating an interrupted operation completes it.
type run struct {
	ctx    context.Context //nolint:containedctx // a run lives inside one call
	dir    directory
	plan   Plan
	leaves []leaf
	scope  scope // the names that a new root may sign
	now    time.Time

	// revoked holds the fingerprints of the keys that must never be signed again.
	revoked map[string]bool
	// requestedLife maps a new certificate's serial number to the lifetime that was requested. It
	// has an entry only if the certificate got a shorter lifetime because its issuer expires
	// sooner.
	requestedLife map[string]time.Duration

	// overwritten maps a new certificate's serial number to the certificate that it replaces.
	overwritten map[string]*x509.Certificate

	ca     authority
	roots  *x509.CertPool // the roots in the trust bundle
	signed []*x509.Certificate
	writes []write
	report Report
}

func newRun(ctx context.Context, d directory, p Plan, now time.Time) *run {
	return &run{
		ctx:           ctx,
		dir:           d,
		plan:          p,
		now:           now.UTC().Truncate(time.Second),
		report:        Report{Cluster: p.Cluster, Dir: d.path},
		requestedLife: map[string]time.Duration{},
		overwritten:   map[string]*x509.Certificate{},
	}
}

// work locks the directory, runs the steps and commits their writes. If a step fails, no queued
// write is made.
func (r *run) work(steps ...func() error) (Report, error) {
	held, err := lock(r.dir.path)
	if err != nil {
		return Report{}, err
	}
	defer held.Close() //nolint:errcheck // only locked

	if err = r.dir.sweep(); err != nil {
		return Report{}, err
	}
	if r.revoked, err = r.dir.revokedKeys(); err != nil {
		return Report{}, err
	}

	for _, step := range steps {
		if err := step(); err != nil {
			return Report{}, err
		}
	}

	writes := r.writes
	if len(r.signed) > 0 {
		serials, err := writeSerials(r.signed, r.requestedLife, r.overwritten)
		if err != nil {
			return Report{}, err
		}
		writes = append([]write{serials}, writes...)
	}
	return r.report, r.dir.commit(writes)
}

// issue signs the certificate l for the key pub, using the active authority. It fails if pub is
// revoked.
func (r *run) issue(l leaf, pub crypto.PublicKey) (*x509.Certificate, error) {
	if err := r.refuseRevoked(subjectOf(l.id), pub); err != nil {
		return nil, err
	}
	c, err := r.ca.issue(r.ctx, l, pub, r.now)
	if err == nil && Lifetime(c) < l.life {
		r.requestedLife[Serial(c)] = l.life
	}
	return c, err
}

func (r *run) add(kind, name, state, path string, c *x509.Certificate) {
	r.report.Files = append(r.report.Files, Result{
		Kind:     kind,
		Name:     name,
		State:    state,
		Path:     r.dir.join(path),
		NotAfter: c.NotAfter.UTC(),
		Serial:   Serial(c),
		Names:    certrules.NamesOf(c),
	})
}

// key returns the key in a file, or nil if there is none.
func (r *run) key(name string) (crypto.Signer, error) {
	there, err := r.dir.exists(name)
	if err != nil || !there {
		return nil, err
	}
	return readKey(r.dir.join(name))
}

// keyOrNew returns the key in a file. If the file is missing, it generates a key and queues its write.
func (r *run) keyOrNew(name string) (crypto.Signer, error) {
	key, err := r.key(name)
	if err != nil || key != nil {
		return key, err
	}
	if key, err = newKey(); err != nil {
		return nil, err
	}
	w, err := writeKey(name, key)
	if err != nil {
		return nil, err
	}
	r.writes = append(r.writes, w)
	return key, nil
}

// caCert reads a CA certificate and its key. If the key's file is missing, the key is nil. If the
// certificate's file is missing, both results are nil.
func (r *run) caCert(certName, keyName string) (*x509.Certificate, crypto.Signer, error) {
	there, err := r.dir.exists(certName)
	if err != nil || !there {
		return nil, nil, err
	}
	path := r.dir.join(certName)
	certs, err := readCerts(path)
	if err != nil {
		return nil, nil, err
	}
	c := certs[0]
	if !c.IsCA || len(certs) != 1 {
		return nil, nil, badFile(path, "", "must hold exactly one CA certificate")
	}
	key, err := r.key(keyName)
	if err != nil {
		return nil, nil, err
	}
	if key != nil && !fits(c, key) {
		return nil, nil, badFile(r.dir.join(keyName), "", "is not the key of %s", path)
	}
	return c, key, nil
}

func (r *run) prepareRoot() error {
	c, key, err := r.caCert(rootCert, rootKeyFile)
	if err != nil {
		return err
	}

	if c != nil {
		if certrules.SignsFor(c) == "" {
			return foreignRoot(r.dir.join(rootCert))
		}
		if got := certrules.SignsFor(c); got != r.plan.Cluster {
			return &Error{
				Code:    fault.Refused,
				Hint:    "give that cluster's name, or another --dir",
				Message: fmt.Sprintf("%s is the authority of cluster %q, and certificates of cluster %q are asked for", r.dir.join(rootCert), got, r.plan.Cluster),
			}
		}
		r.ca.root = c
		r.ca.rootKey = key
		r.add("root", "", "kept", rootCert, c)
		return nil
	}

	// A rotation swaps the authorities with two renames. If it was killed between them, the ca
	// folder is missing, but no new root must be created.
	for _, aside := range []string{oldDir, nextDir} {
		if there, statErr := r.dir.exists(aside); statErr != nil || there {
			return errors.Join(statErr, badFile(r.dir.join(rootCert), "tidal certs rotate completes it", "is missing, and a rotation of the authority was under way"))
		}
	}
	// A new root would not match the existing intermediate.
	if there, statErr := r.dir.exists(interCert); statErr != nil || there {
		return errors.Join(statErr, badFile(r.dir.join(rootCert), "put it back, or use another --dir", "is missing, and the intermediate that it signed is there"))
	}

	if r.ca.rootKey, err = r.keyOrNew(rootKeyFile); err != nil {
		return err
	}
	if r.ca.root, err = newRoot(r.ctx, r.plan.Cluster, r.ca.rootKey, r.scope, r.now); err != nil {
		return err
	}
	r.addSigned("root", "", rootCert, r.ca.root)
	return nil
}

// addSigned queues the write of a new certificate and adds it to the report.
func (r *run) addSigned(kind, name, path string, chain ...*x509.Certificate) {
	if former, err := readCerts(r.dir.join(path)); err == nil {
		r.overwritten[Serial(chain[0])] = former[0]
	}
	if kind == "node" {
		chain = r.dir.appendBridges(chain)
	}
	r.signed = append(r.signed, chain[0])
	r.writes = append(r.writes, writeCerts(path, chain...))
	r.add(kind, name, "made", path, chain[0])
}

func (r *run) prepareIntermediate() error {
	c, key, err := r.caCert(interCert, interKeyFile)
	if err != nil {
		return err
	}
	if c != nil {
		if c.CheckSignatureFrom(r.ca.root) != nil {
			return badFile(r.dir.join(interCert), "", "was not signed by %s", r.dir.join(rootCert))
		}
		r.ca.inter = c
		r.ca.interKey = key
		r.add("intermediate", "", "kept", interCert, c)
		return nil
	}
	if r.ca.rootKey == nil {
		return badFile(r.dir.join(rootKeyFile), "put it back for this run", "is missing, and there is no intermediate to sign with")
	}
	if r.ca.interKey, err = r.keyOrNew(interKeyFile); err != nil {
		return err
	}
	if r.ca.inter, err = newIntermediate(r.ctx, r.plan.Cluster, r.ca.interKey, &r.ca, r.now); err != nil {
		return err
	}
	r.addSigned("intermediate", "", interCert, r.ca.inter)
	return nil
}

func (r *run) prepareBundle() error {
	there, err := r.dir.exists(bundleFile)
	if err != nil {
		return err
	}
	state := "kept"
	certs := []*x509.Certificate{r.ca.root}
	if !there {
		state = "made"
		r.writes = append(r.writes, writeCerts(bundleFile, r.ca.root))
	} else if certs, err = readCerts(r.dir.join(bundleFile)); err != nil {
		return err
	}
	if !slices.ContainsFunc(certs, r.ca.root.Equal) {
		return badFile(r.dir.join(bundleFile), "append ca/root.crt to it", "does not hold the root in %s, so new certificates would not be trusted", r.dir.join(rootCert))
	}
	r.roots = certrules.Pool(certs...)
	r.add("bundle", "", state, bundleFile, r.ca.root)
	return nil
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
	for _, use := range l.id.keyUsages() {
		if err := verifyLeaf(f, chain, verifyFor{r.roots, r.now, use}); err != nil {
			return withOverwriteHint(err)
		}
	}

	if id, err := identityOf(c); err != nil || id != l.id {
		return refused(f.Cert, "it is the certificate of %s, and %s is asked for", uriOf(c), l.id)
	}
	if lacks := missingNames(c, l.names); len(lacks) > 0 {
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

func missingNames(c *x509.Certificate, names []Name) []string {
	have := certrules.NamesOf(c)
	var lacks []string
	for _, n := range names {
		if !slices.Contains(have, n.String()) {
			lacks = append(lacks, n.String())
		}
	}
	return lacks
}
