package pki

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
)

// MakeRequest creates a certificate signing request, and a private key if there is none, for the
// plan's single node or client. It uses Gen's layout. The key stays on this host; SignRequest signs
// the request on the authority's host. An existing request is replaced only with Overwrite.
func MakeRequest(ctx context.Context, dir string, p Plan, now time.Time) (Report, error) {
	if len(p.Nodes)+len(p.Clients) != 1 {
		return Report{}, usage("each host makes its own", "a request is for one node or one client, and %d are named", len(p.Nodes)+len(p.Clients))
	}
	leaves, err := p.leaves()
	if err != nil {
		return Report{}, err
	}
	if err = makeDir(dir); err != nil {
		return Report{}, err
	}
	r := newRun(ctx, directory{path: dir}, p, now)
	r.leaves = leaves
	return r.work(r.prepareRequest)
}

func (r *run) prepareRequest() error {
	l := r.leaves[0]
	path := l.folder() + "/tls.csr"
	there, err := r.dir.exists(path)
	if err != nil {
		return err
	}

	if there && !r.plan.Overwrite {
		if err = r.checkSameRequest(path, l); err != nil {
			return err
		}
		r.report.Files = append(r.report.Files, Result{
			Kind:  "request",
			Name:  l.name(),
			State: "kept",
			Path:  r.dir.join(path),
		})
		return nil
	}

	if err = r.refuseIfKeyMoved(l); err != nil {
		return err
	}
	key, err := r.keyOrNew(l.folder() + "/tls.key")
	if err != nil {
		return err
	}

	t := &x509.CertificateRequest{Subject: l.subjectName(), URIs: []*url.URL{l.id.uri()}}
	t.DNSNames, t.IPAddresses = splitNames(l.names)
	der, err := x509.CreateCertificateRequest(rand.Reader, t, key)
	if err != nil {
		return fmt.Errorf("%s: %w", l, err)
	}

	data := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
	r.writes = append(r.writes, write{path: path, mode: certMode, data: data})
	r.report.Files = append(r.report.Files, Result{
		Kind:  "request",
		Name:  l.name(),
		State: "made",
		Path:  r.dir.join(path),
		Names: nameTexts(l.names),
	})
	return nil
}

// refuseIfKeyMoved returns an error if this is the authority's directory, and it has a certificate
// for l whose key was moved away. A new key would not match that certificate, so later renewals
// would fail.
func (r *run) refuseIfKeyMoved(l leaf) error {
	hasAuthority, err := r.dir.exists(rootCert)
	if err != nil {
		return err
	}
	hasCert, err := r.dir.exists(l.folder() + "/tls.crt")
	if err != nil {
		return err
	}
	hasKey, err := r.dir.exists(l.folder() + "/tls.key")
	if err != nil {
		return err
	}
	keyWasMoved := hasAuthority && hasCert && !hasKey
	if !keyWasMoved {
		return nil
	}
	return refusal("make the request on its machine, or with another --dir",
		"%s: the key of %s is elsewhere, and its certificate is here: a new key beside it would not fit", r.dir.join(l.folder()), l)
}

// checkSameRequest fails if the existing request has a different identity or different names than l.
func (r *run) checkSameRequest(path string, l leaf) error {
	csr, err := readRequest(r.dir.join(path))
	if err != nil {
		return err
	}
	have, err := requestNames(csr, r.dir.join(path))
	if err != nil {
		return err
	}
	if ids, want := uriTexts(csr.URIs), l.id.String(); ids != want || !slices.Equal(nameTexts(have), nameTexts(l.names)) {
		return refusal("--overwrite makes a new request; the key stays",
			"%s: a request is there for %s with the names %s, and another is asked for", r.dir.join(path), ids, strings.Join(nameTexts(have), ", "))
	}
	return nil
}

// splitNames separates DNS names from IP addresses.
func splitNames(names []Name) (dns []string, ips []net.IP) {
	for _, n := range names {
		if n.DNS != "" {
			dns = append(dns, n.DNS)
		} else {
			ips = append(ips, net.IP(n.IP.AsSlice()))
		}
	}
	return dns, ips
}

func nameTexts(names []Name) []string {
	var out []string
	for _, n := range names {
		out = append(out, n.String())
	}
	return out
}

func uriTexts(uris []*url.URL) string {
	var all []string
	for _, u := range uris {
		all = append(all, u.String())
	}
	return strings.Join(all, ", ")
}

// requestNames validates and returns the names in a request.
func requestNames(csr *x509.CertificateRequest, path string) ([]Name, error) {
	texts := slices.Clone(csr.DNSNames)
	for _, ip := range csr.IPAddresses {
		texts = append(texts, ip.String())
	}
	if len(csr.EmailAddresses) > 0 {
		return nil, badFile(path, "make it again without them", "asks for mail addresses, and a node or client has none")
	}
	names, err := parseNames(texts)
	if err != nil {
		return nil, wrapUsage(path, err)
	}
	for _, d := range csr.DNSNames {
		if n, _ := ParseName(d); n.DNS == "" { // parseNames accepted it above
			return nil, badFile(path, "ask for it as an address", "asks for the host name %q, which is an address", clip.Input(d))
		}
	}
	return names, nil
}

// SignRequest signs a request for the plan's single node or client. The identity comes from the
// plan, and a request for a different identity is refused. The names come from the request: they
// must be valid, satisfy the authority's constraints and, if the plan lists names, be among them.
// Other requested extensions, such as CA or key usages, are ignored. The certificate is stored in
// Gen's layout, without a key.
func SignRequest(ctx context.Context, dir, csrPath string, p Plan, now time.Time) (Report, error) {
	var err error
	if p.Cluster, err = clusterOf(dir, p.Cluster); err != nil {
		return Report{}, err
	}
	if len(p.Nodes)+len(p.Clients) != 1 {
		return Report{}, usage("name the request's subject: --node ID or --client NAME=ROLE", "%d nodes and clients are named, and a request is for one", len(p.Nodes)+len(p.Clients))
	}
	leaves, err := p.leaves()
	if err != nil {
		return Report{}, err
	}
	csr, err := readRequest(csrPath)
	if err != nil {
		return Report{}, err
	}
	l := leaves[0]
	planListsNames := len(p.Nodes) == 1 && len(p.Nodes[0].Names) > 0
	if l.names, err = agreedNames(csr, csrPath, l, planListsNames); err != nil {
		return Report{}, err
	}
	r := newRun(ctx, directory{path: dir}, p, now)
	return r.work(r.prepareRoot, r.prepareIntermediate, r.prepareBundle, func() error { return r.signRequest(csr, csrPath, l) })
}

// agreedNames checks a request against the plan and returns the names for its certificate.
func agreedNames(csr *x509.CertificateRequest, path string, l leaf, planListsNames bool) ([]Name, error) {
	if ids := uriTexts(csr.URIs); ids != "" && ids != l.id.String() {
		return nil, refusal("sign it for the identity that it names, or create a new request",
			"%s: asks to be %s, and it is to be signed for %s", path, ids, l.id)
	}

	names, err := requestNames(csr, path)
	if err != nil {
		return nil, err
	}
	if !l.isNode() {
		if len(names) > 0 {
			return nil, badFile(path, "make it again without names", "asks for the names %s, but client certificates have no host names", strings.Join(nameTexts(names), ", "))
		}
		return nil, nil
	}

	local := []string{"localhost", "127.0.0.1", "::1"}
	for _, n := range names {
		if planListsNames && !slices.Contains(nameTexts(l.names), n.String()) {
			return nil, refusal("allow it behind --node "+l.name()+"=, or have the request made again",
				"%s: asks for the name %s, which is not among those allowed: %s", path, n, strings.Join(nameTexts(l.names), ", "))
		}
	}

	more, err := parseNames(local)
	if err != nil {
		return nil, err
	}
	for _, n := range more { // Always add the loopback names, because a node also connects to itself.
		if !slices.Contains(nameTexts(names), n.String()) {
			names = append(names, n)
		}
	}
	return names, nil
}

func (r *run) signRequest(csr *x509.CertificateRequest, csrPath string, l leaf) error {
	if err := r.refuseRevoked(subjectOf(l.id), csr.PublicKey); err != nil {
		return refusal("make the request with a new key: tidal certs csr with another --dir", "%s: %s", csrPath, err)
	}
	if err := r.refuseKeyOfOther(csr, csrPath, l); err != nil {
		return err
	}

	path := l.folder() + "/tls.crt"
	there, err := r.dir.exists(path)
	if err != nil {
		return err
	}
	if there && !r.plan.Overwrite {
		certs, readErr := ReadCerts(r.dir.join(path))
		if readErr != nil {
			return readErr
		}
		c := certs[0]
		sameHolder := sameKey(c.PublicKey, csr.PublicKey) && uriOf(c) == l.id.String()
		sameNames := slices.Equal(certrules.NamesOf(c), nameTexts(l.names))
		if sameHolder && sameNames && !Due(c, r.now) {
			r.add(l.kind(), l.name(), "kept", path, c)
			return nil
		}
		return refusal("--overwrite puts the one for this request in its place",
			"%s: a certificate of %s is there", r.dir.join(path), l)
	}

	key, err := r.key(l.folder() + "/tls.key")
	if err != nil {
		return err
	}
	if key != nil && !sameKey(key.Public(), csr.PublicKey) {
		return refusal("take this key to its machine or delete it; the request has its own",
			"%s: is not the key of the request %s", r.dir.join(l.folder()+"/tls.key"), csrPath)
	}

	if r.ca.interKey == nil {
		return badFile(r.dir.join(interKeyFile), "put it back for this run", "is missing, and it signs the certificate of %s", l)
	}
	c, err := r.issue(l, csr.PublicKey)
	if err != nil {
		return err
	}
	r.addSigned(l.kind(), l.name(), path, c, r.ca.inter)
	return nil
}

// refuseKeyOfOther returns an error if the request uses the same key as another node or client. If
// two of them shared a key, revoking one would revoke both.
func (r *run) refuseKeyOfOther(csr *x509.CertificateRequest, csrPath string, l leaf) error {
	all, err := r.dir.leaves()
	if err != nil {
		return err
	}
	for _, other := range all {
		// A damaged certificate is skipped here, and `certs check` reports it.
		certs, _ := ReadCerts(r.dir.join(other.folder() + "/tls.crt"))
		if other != subjectOf(l.id) && len(certs) > 0 && sameKey(certs[0].PublicKey, csr.PublicKey) {
			return refusal("delete that tls.key on the machine of "+l.String()+", and make the request again with --overwrite",
				"%s: its key is that of %s, as on a cloned machine, and a key belongs to one identity", csrPath, other)
		}
	}
	return nil
}

// sameKey reports whether two public keys are equal.
func sameKey(a, b any) bool {
	k, ok := a.(interface{ Equal(x crypto.PublicKey) bool })
	return ok && k.Equal(b)
}
