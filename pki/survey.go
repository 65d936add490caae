package pki

import (
	"cmp"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
)

// State is the health of a certificate.
type State string

// Certificate states, from best to worst.
const (
	StateOK      State = "ok"
	StateDue     State = "due"     // it should be renewed
	StateEarly   State = "early"   // it is not valid yet: a clock is wrong
	StateExpired State = "expired" // it is past its expiry
	StateRevoked State = "revoked" // the cluster refuses it
	StateBroken  State = "broken"  // it cannot be used: see Problem
)

// Entry is a certificate that Survey found.
type Entry struct {
	Kind      string    `json:"kind"` // root, intermediate, bundle, node, client or file
	Name      string    `json:"name"` // node id or client name; a common name for the others
	State     State     `json:"state"`
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	Serial    string    `json:"serial"`        // hex; "" if it cannot be read
	Key       string    `json:"key,omitempty"` // see certrules.Fingerprint
	Issuer    string    `json:"issuer,omitempty"`
	Identity  string    `json:"identity,omitempty"`
	Path      string    `json:"path"`
	Problem   string    `json:"problem,omitempty"`
	Hint      string    `json:"hint,omitempty"`
}

// StateOf returns the state of a certificate as far as its dates decide it.
func StateOf(c *x509.Certificate, now time.Time) State {
	switch {
	case now.Before(c.NotBefore):
		return StateEarly
	case now.After(c.NotAfter):
		return StateExpired
	case Due(c, now):
		return StateDue
	}
	return StateOK
}

// Survey checks every certificate in a directory made by Gen, in the folder of one node or client,
// or in a file. Problems with a certificate are reported in its entry. It fails if the path is
// unreadable or has no certificates.
func Survey(path string, now time.Time) ([]Entry, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fileError(path, err)
	}
	if !info.IsDir() {
		return surveyFile("file", path, now), nil
	}

	d := directory{path: path}
	all, err := d.leaves()
	if err != nil {
		return nil, err
	}
	out, err := d.surveyAuthority(now)
	if err != nil {
		return nil, err
	}

	bundle, there, err := d.bundle()
	if err != nil {
		return nil, err
	}
	var roots *x509.CertPool
	var rootsErr error
	if there || len(all) > 0 {
		out = append(out, surveyFile("bundle", bundle, now)...)
		var trusted []*x509.Certificate
		if trusted, rootsErr = readRoots(bundle); rootsErr == nil {
			roots = certrules.Pool(trusted...)
		}
	}

	add := func(e Entry) {
		if e.State != StateBroken && e.Kind != "file" && rootsErr != nil {
			e.setProblem(rootsErr)
		}
		out = append(out, e)
	}
	for _, o := range all {
		add(surveyLeaf(leafFiles(d.path, o.folder()), o, roots, now))
	}

	loose, err := d.topLevelCerts(bundle)
	if err != nil {
		return nil, err
	}
	for _, name := range loose {
		if certs, err := ReadCerts(d.join(name)); err == nil && firstLeaf(certs).IsCA {
			out = append(out, surveyFile("file", d.join(name), now)...)
			continue
		}
		stem := strings.TrimSuffix(name, filepath.Ext(name))
		add(surveyLeaf(Files{CA: bundle, Cert: d.join(name), Key: d.join(stem + ".key")}, subject{}, roots, now))
	}

	if len(out) == 0 {
		return nil, noCertificates(path)
	}
	return out, d.markRevoked(out)
}

// markRevoked marks an entry as revoked if its key is listed in the directory's revoked.jsonl.
func (d directory) markRevoked(all []Entry) error {
	revoked, err := d.revokedKeys()
	for i := range all {
		if all[i].Key != "" && revoked[all[i].Key] {
			all[i].MarkRevoked()
		}
	}
	return err
}

// MarkRevoked sets the state StateRevoked, with its problem and hint.
func (e *Entry) MarkRevoked() {
	e.State = StateRevoked
	e.Problem = "it was revoked"
	e.Hint = ""
	if e.Kind == "node" || e.Kind == "client" {
		e.Hint = rekeyHint(subject{e.Kind, e.Name})
	}
}

// surveyAuthority checks the root and the intermediate, if present.
func (d directory) surveyAuthority(now time.Time) ([]Entry, error) {
	var out []Entry
	for _, f := range []struct{ kind, name string }{{"root", rootCert}, {"intermediate", interCert}} {
		there, err := d.exists(f.name)
		if err != nil {
			return nil, err
		}
		if there {
			out = append(out, surveyFile(f.kind, d.join(f.name), now)...)
		}
	}
	return out, nil
}

func noCertificates(dir string) error {
	return badFile(dir, "name a directory that tidal certs gen made, the folder of a node, or a file of certificates",
		"holds no certificates: neither bundle.crt nor tls.crt, nodes/ or clients/")
}

// bundle returns the path of the directory's trust bundle, and whether it exists. A node's
// Kubernetes secret calls it ca.crt.
func (d directory) bundle() (path string, there bool, err error) {
	for _, name := range []string{bundleFile, "ca.crt"} {
		if there, err = d.exists(name); there || err != nil {
			return d.join(name), there, err
		}
	}
	return d.join(bundleFile), false, nil
}

// files returns the paths of the directory's certificate files.
func (d directory) files() ([]string, error) {
	bundle, there, err := d.bundle()
	if err != nil {
		return nil, err
	}
	var files []string
	if there {
		files = append(files, bundle)
	}
	if there, err = d.exists(interCert); there {
		files = append(files, d.join(interCert))
	}
	all, leavesErr := d.leaves()
	for _, o := range all {
		files = append(files, d.join(o.folder()+"/tls.crt"))
	}
	loose, looseErr := d.topLevelCerts(bundle)
	for _, name := range loose {
		files = append(files, d.join(name))
	}
	if err = errors.Join(err, leavesErr, looseErr); err == nil && len(files) == 0 {
		err = noCertificates(d.path)
	}
	return files, err
}

// topLevelCerts returns the names of the certificate files at the top level of the directory,
// except the trust bundle. The folder of a single node keeps its certificate there.
func (d directory) topLevelCerts(bundle string) ([]string, error) {
	entries, err := os.ReadDir(d.path)
	if err != nil {
		return nil, fileError(d.path, err)
	}
	var names []string
	for _, e := range entries {
		path := d.join(e.Name())
		ext := strings.ToLower(filepath.Ext(path))
		isHidden := strings.HasPrefix(e.Name(), ".")
		hasCertExtension := ext == ".crt" || ext == ".pem" || ext == ".cer"
		if path == bundle || isHidden || !hasCertExtension {
			continue
		}
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			continue // a dangling link, or a folder
		}
		// Skip a .pem file that has no readable certificate, because it may be a private key.
		if _, err := ReadCerts(path); err == nil || ext != ".pem" {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

func surveyFile(kind, path string, now time.Time) []Entry {
	certs, err := ReadCerts(path)
	if err != nil {
		e := Entry{Kind: kind, Path: path}
		e.setProblem(err)
		return []Entry{e}
	}
	var out []Entry
	for _, c := range certs {
		e := entryOf(kind, c.Subject.CommonName, path, c, now)
		if kind != "file" && !c.IsCA {
			e.setProblem(badFile(path, "take it out of this file", "%s is not an authority's certificate", clip.Input(c.Subject.CommonName)))
		}
		out = append(out, e)
	}
	return out
}

func entryOf(kind, name, path string, c *x509.Certificate, now time.Time) Entry {
	e := Entry{
		Kind:      kind,
		Name:      name,
		State:     StateOf(c, now),
		NotBefore: c.NotBefore.UTC(),
		NotAfter:  c.NotAfter.UTC(),
		Serial:    Serial(c),
		Key:       certrules.KeyOf(c),
		Issuer:    c.Issuer.CommonName,
		Identity:  uriOf(c),
		Path:      path,
	}
	switch e.State {
	case StateEarly, StateExpired:
		e.Problem = dateProblem(now, []*x509.Certificate{c})
		e.Hint = dateHint(now, []*x509.Certificate{c})
	case StateOK, StateDue, StateRevoked, StateBroken:
	}
	return e
}

func (e *Entry) setProblem(err error) {
	e.State = StateBroken
	e.Problem = err.Error()
	if known, ok := errors.AsType[*Error](err); ok {
		e.Hint = known.Hint
	}
}

// surveyLeaf verifies a leaf certificate as a node or client would when loading it, except that the
// key may be missing. folder is the node or client to which the certificate must belong. If it is
// zero, any identity is accepted.
func surveyLeaf(f Files, folder subject, roots *x509.CertPool, now time.Time) Entry {
	certs, err := ReadCerts(f.Cert)
	if err != nil {
		e := Entry{Kind: cmp.Or(folder.kind, "file"), Name: folder.name, Path: f.Cert}
		e.setProblem(err)
		return e
	}

	leaf := firstLeaf(certs)
	if _, statErr := os.Lstat(f.Key); statErr == nil {
		var fitting *x509.Certificate
		if fitting, err = leafWithKey(f, certs); fitting != nil {
			leaf = fitting
		}
	}

	id, idErr := identityOf(leaf)
	o := folder
	if o == (subject{}) {
		o = subject{"file", leaf.Subject.CommonName}
		if idErr == nil {
			o = subjectOf(id)
		}
	}
	e := entryOf(o.kind, o.name, f.Cert, leaf, now)
	if err != nil {
		e.setProblem(err)
		return e
	}

	if e.State == StateExpired || e.State == StateEarly || roots == nil {
		return e
	}
	if o.kind == "file" {
		// Do not verify the chain if the dates are wrong or there are no roots. The kind "file" is
		// skipped too, because a certificate without a tidal identity is meant for another program.
		return e
	}

	uses := []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	if o.kind == "node" {
		uses = append(uses, x509.ExtKeyUsageServerAuth)
	}
	if err = verifyLeaf(f, ownChainOf(leaf, certs), verifyFor{roots, now, uses}); err != nil {
		e.setProblem(err)
		return e
	}

	if idErr != nil {
		e.setProblem(badFile(f.Cert, "", "%s", idErr))
	} else if subjectOf(id) != o {
		e.setProblem(badFile(f.Cert, "put each certificate back into its own folder", "is the certificate of %s, and this is the folder of %s", id, o))
	}
	return e
}

func leafWithKey(f Files, certs []*x509.Certificate) (*x509.Certificate, error) {
	key, err := readKey(f.Key)
	if err != nil {
		return nil, err
	}
	leaf := leafOf(certs, key)
	if leaf == nil {
		return nil, badFile(f.Cert, "tidal certs renew --rekey makes a certificate for this key", "no certificate in it fits the private key in %s", f.Key)
	}
	return leaf, nil
}

// Worst returns the worst state of the entries.
func Worst(all []Entry) State {
	order := []State{StateOK, StateDue, StateEarly, StateExpired, StateRevoked, StateBroken}
	worst := 0
	for _, e := range all {
		worst = max(worst, slices.Index(order, e.State))
	}
	return order[worst]
}

// shownSerial is the number of digits to which serial numbers are shortened in the output.
const shownSerial = 8

// ShortSerial returns the digits by which a serial number is shown: usually its first ones.
func ShortSerial(serial string) string {
	if strings.HasPrefix(serial, strings.Repeat("0", shownSerial)) { // Other authorities may count from 1.
		return EndOfSerial(serial)
	}
	return serial[:min(shownSerial, len(serial))]
}

// EndOfSerial returns the last digits of a serial number, for numbers that begin alike.
func EndOfSerial(serial string) string { return serial[max(0, len(serial)-shownSerial):] }
