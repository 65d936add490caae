package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/pki/certrules"
)

// Finding is an error or a portability problem in a certificate.
type Finding struct {
	Severity string `json:"severity"` // error or warning
	Where    string `json:"where"`    // the file and the certificate in it, or the name
	What     string `json:"what"`
	Fix      string `json:"fix,omitempty"`
}

// maxServerLife is the longest lifetime of a server certificate that Apple's clients accept.
const maxServerLife = 825 * 24 * time.Hour

// findings collects lint results. The field where is the location that is being checked, and is
// copied into each new finding.
type findings struct {
	where string
	all   []Finding
}

func (f *findings) fail(fix, format string, args ...any) {
	f.all = append(f.all, Finding{"error", f.where, fmt.Sprintf(format, args...), fix})
}

func (f *findings) warn(fix, format string, args ...any) {
	f.all = append(f.all, Finding{"warning", f.where, fmt.Sprintf(format, args...), fix})
}

// Lint checks the certificates at path, which is a file or a certificate directory. A file may hold
// a leaf with its chain, or a CA bundle. The certificates need not have been issued by tidal.
func Lint(path string, now time.Time) ([]Finding, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fileError(path, err)
	}
	if !info.IsDir() {
		f, root, lintErr := lintFile(path, now)
		if root != nil { // The root comes from a nearby trust bundle, so lintFile has not checked it.
			f.where = path
			f.lintConstraints(root, "its root ")
		}
		return f.all, lintErr
	}

	files, err := directory{path: path}.files()
	if err != nil {
		return nil, err
	}
	var all []Finding
	for _, name := range files {
		f, _, err := lintFile(name, now)
		if err != nil {
			return nil, err
		}
		all = append(all, f.all...)
	}
	return all, nil
}

// lintFile checks one file. It also returns the leaf's root, if it finds a trust bundle nearby.
func lintFile(path string, now time.Time) (f findings, root *x509.Certificate, err error) {
	certs, err := ReadCerts(path)
	if err != nil {
		return f, nil, err
	}
	f.where = path
	leaf := slices.IndexFunc(certs, func(c *x509.Certificate) bool { return !c.IsCA })
	if leaf >= 0 {
		f.lintChain(certs, leaf)
		root = rootBeside(path, ownChainOf(certs[leaf], certs))
	}
	for i, c := range certs {
		f.where = fmt.Sprintf("%s: certificate %d (%s)", path, i+1, clip.Input(c.Subject.CommonName))
		f.lintCommon(c, now)
		f.lintConstraints(c, "it ")
		switch {
		case i == leaf:
			f.lintLeaf(c)
		case !c.IsCA:
			f.fail("put each into a file of its own", "the file has a second leaf certificate")
		}
	}
	return f, root, nil
}

// rootBeside returns the root that has signed chain, or nil if it finds none. It looks for a trust
// bundle next to the file at path, and then two levels up, at the top of the certificate directory.
func rootBeside(path string, chain []*x509.Certificate) *x509.Certificate {
	folder := filepath.Dir(path)
	for _, dir := range []string{folder, filepath.Join(folder, "..", "..")} {
		if bundle, there, err := (directory{path: dir}).bundle(); there && err == nil {
			if roots, err := ReadCerts(bundle); err == nil {
				return issuerOf(chain[len(chain)-1], roots)
			}
		}
	}
	return nil
}

// LintConstraints checks an authority's name constraints, and returns a warning for each kind that
// some TLS libraries refuse.
func LintConstraints(authority *x509.Certificate) []Finding {
	f := findings{where: clip.Input(authority.Subject.CommonName)}
	f.lintConstraints(authority, "it ")
	return f.all
}

// lintConstraints warns of name constraints that some TLS libraries refuse. BoringSSL refuses those
// on IP addresses, and rustls-webpki since 0.103.12 refuses those on URIs.
func (f *findings) lintConstraints(c *x509.Certificate, what string) {
	if len(c.PermittedIPRanges)+len(c.ExcludedIPRanges) > 0 {
		f.warn("tidal certs rotate puts an authority without one in its place",
			"%shas a name constraint on IP addresses: programs that use BoringSSL, such as gRPC for Python and Envoy, refuse every node under it", what)
	}
	if len(c.PermittedURIDomains)+len(c.ExcludedURIDomains) > 0 {
		f.warn("tidal certs rotate puts an authority without one in its place",
			"%shas a name constraint on URIs: programs that use rustls, such as Deno and uv, refuse every certificate of tidal under it", what)
	}
}

func (f *findings) lintChain(certs []*x509.Certificate, leaf int) {
	if leaf > 0 {
		f.warn("write it leaf first", "the leaf comes after its issuers: tidal accepts this order, many programs do not")
	}
	chain := chainOf(certs[leaf], certs)
	for _, c := range certs {
		if c.IsCA && c.CheckSignatureFrom(c) == nil {
			f.warn("take it out: the other side has the root or does not trust it", "the root %s is in it", clip.Input(c.Subject.CommonName))
		} else if !slices.Contains(chain, c) && c.IsCA && !isBridge(c) {
			f.warn("take it out", "%s is in it and did not sign the leaf", clip.Input(c.Subject.CommonName))
		}
	}
	if len(chain) == 1 && !bytes.Equal(certs[leaf].RawIssuer, certs[leaf].RawSubject) {
		f.warn("append the intermediate, unless a root signed it itself", "it holds the leaf alone: a peer that trusts only the root of %q cannot verify it", clip.Input(certs[leaf].Issuer.CommonName))
	}
}

// lintCommon checks the rules common to leaves and authorities.
func (f *findings) lintCommon(c *x509.Certificate, now time.Time) {
	switch StateOf(c, now) {
	case StateExpired, StateEarly:
		chain := []*x509.Certificate{c}
		f.fail(dateHint(now, chain), "%s", dateProblem(now, chain))
	case StateDue:
		f.warn(renewalHint(c), "less than a third of its life is left: it ends at %s", stamp(c.NotAfter))
	case StateOK, StateBroken, StateRevoked:
	}

	if len(c.Subject.CommonName) > 64 {
		f.warn("give it a shorter one: names of hosts do not belong there", "the common name has %d bytes, and many programs take at most 64", len(c.Subject.CommonName))
	}
	if c.SerialNumber.BitLen() > 159 {
		f.warn("", "the serial number has more than 20 bytes")
	}

	switch c.SignatureAlgorithm {
	case x509.MD5WithRSA, x509.SHA1WithRSA, x509.ECDSAWithSHA1, x509.MD2WithRSA, x509.DSAWithSHA1:
		f.fail("sign it with SHA-256", "it is signed with %s, which clients reject as insecure", c.SignatureAlgorithm)
	default:
	}

	switch k := c.PublicKey.(type) {
	case *rsa.PublicKey:
		if k.N.BitLen() < 2048 {
			f.fail("make a key of 2048 bits or more, or of P-256", "its RSA key has %d bits", k.N.BitLen())
		}
	case *ecdsa.PublicKey:
		if k.Curve.Params().BitSize < 256 {
			f.fail("use P-256", "its key is on the curve %s", k.Curve.Params().Name)
		}
	case ed25519.PublicKey:
		f.warn("P-256 works everywhere", "its key is Ed25519, which browsers and some libraries refuse")
	}
}

func (f *findings) lintLeaf(c *x509.Certificate) {
	if life := c.NotAfter.Sub(c.NotBefore); life > maxServerLife {
		f.warn("all clients accept 398 days or less", "it lives for %d days, and some clients refuse more than 825", life/(24*time.Hour))
	}
	client, server := f.lintUses(c)
	id, err := identityOf(c)
	if err != nil {
		f.warn("tidal certs makes certificates with an identity", "tidal finds no usable identity: %s", err)
	}
	serves := server && (err != nil || id.Node != "")
	if serves && !client {
		f.fail("nodes need serverAuth and clientAuth", "it may serve and not dial: between nodes it works in one direction only")
	}
	if id.Role != "" && server {
		f.warn("make it without serverAuth", "a client's certificate that may also serve")
	}
	if len(certrules.NamesOf(c)) == 0 && serves {
		f.fail("name the hosts as subject alternative names", "it names no host: the common name %q is ignored", clip.Input(c.Subject.CommonName))
	}
	f.lintNames(c)
	f.lintOrdinals(c)
}

func (f *findings) lintUses(c *x509.Certificate) (client, server bool) {
	free := len(c.ExtKeyUsage)+len(c.UnknownExtKeyUsage) == 0 || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageAny)
	client = free || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
	server = free || slices.Contains(c.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	if !client && !server {
		f.fail("make it for serverAuth or clientAuth", "it is made for neither serving nor dialling")
	}
	if c.KeyUsage != 0 && c.KeyUsage&x509.KeyUsageDigitalSignature == 0 {
		f.fail("add the key usage digitalSignature", "its key may not sign, which TLS 1.3 needs")
	}
	return client, server
}

func (f *findings) lintNames(c *x509.Certificate) {
	for _, d := range c.DNSNames {
		n, err := ParseName(d)
		switch e, ok := err.(*Error); { //nolint:errorlint // ParseName returns it bare
		case ok:
			f.fail(e.Hint, "%s", e.Message)
		case n.DNS == "":
			f.fail("write it as an IP address", "the address %s is written as a host name, where no client looks for it", clip.Input(d))
		case strings.HasSuffix(d, "."):
			f.fail("write it without the dot", "the name %s ends in a dot, and no client matches that", clip.Input(d))
		case n.DNS != d:
			f.warn("write it in lower case", "the name %s is not in lower case, and some clients compare bytes", clip.Input(d))
		case n.Note != "":
			f.warn("", "%s", n.Note)
		}
	}
	for _, ip := range c.IPAddresses {
		if a, ok := netip.AddrFromSlice(ip); ok {
			if _, err := addressName(a.String(), a.Unmap()); err != nil {
				f.fail("", "%s", err)
			}
		}
	}
	for _, u := range c.URIs {
		if strings.EqualFold(u.Scheme, "spiffe") {
			continue
		}
		if _, err := ParseName(u.String()); err != nil || !strings.Contains(u.String(), "://") {
			f.fail("write host names and addresses as such", "%s is written as a URI, where no client looks for a host", clip.Input(u.String()))
		}
	}
}

// lintOrdinals warns if a certificate lists the pods of a StatefulSet one by one, without a
// wildcard. It would not cover a pod that is added later.
func (f *findings) lintOrdinals(c *x509.Certificate) {
	parents := map[string]int{}
	for _, d := range c.DNSNames {
		first, parent, _ := strings.Cut(d, ".")
		i := strings.LastIndexByte(first, '-')
		ordinal := first[i+1:]
		isNumber := ordinal != "" && strings.Trim(ordinal, "0123456789") == ""
		if i > 0 && isNumber && parent != "" {
			parents[first[:i]+"-N."+parent]++
		}
	}
	for _, name := range slices.Sorted(maps.Keys(parents)) {
		n := parents[name]
		_, parent, _ := strings.Cut(name, ".")
		if n > 1 && !slices.Contains(c.DNSNames, "*."+parent) {
			f.warn("name *."+parent, "it names %d pods %s one by one: the next one will not be covered", n, name)
		}
	}
}
