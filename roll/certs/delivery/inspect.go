package delivery

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/pki"
	"tidal/pki/certchain"
	"tidal/pki/certrules"
	"tidal/pki/handshake"
)

// concurrentLogins stays below the ten unfinished logins that an sshd on a jump host allows.
const concurrentLogins = 8

// inspection holds the files that a holder has, and the certificates that it serves.
type inspection struct {
	holder

	installed installedFiles
	endpoints []endpoint
	silence   error // It says why the files or the endpoints are unknown, or is nil.
}

// inspect reads a holder's files, and makes a handshake with each of its addresses. It changes nothing.
func (f *folder) inspect(ctx context.Context, h holder) *inspection {
	found := &inspection{holder: h}
	found.installed, found.silence = h.readFiles(ctx)
	if found.silence == nil {
		found.endpoints, found.silence = f.endpointsOf(ctx, h)
	}
	return found
}

func (f *folder) inspectAll(ctx context.Context, holders []holder) []*inspection {
	return concurrently(holders, func(h holder) *inspection { return f.inspect(ctx, h) })
}

// concurrently looks at several holders or addresses at a time, and returns the results in their order.
func concurrently[Item, Result any](items []Item, look func(Item) Result) []Result {
	results := make([]Result, len(items))
	var group errgroup.Group
	group.SetLimit(concurrentLogins)
	for i, item := range items {
		group.Go(func() error {
			results[i] = look(item)
			return nil
		})
	}

	_ = group.Wait() // None of its functions fails.
	return results
}

func (i *inspection) hasFiles() bool { return len(i.installed.chains) > 0 }

// hasExpired goes by what the holder serves, and by its files only if no handshake shows that.
func (i *inspection) hasExpired() bool {
	if len(i.endpoints) == 0 {
		return i.installed.hasExpired()
	}
	return slices.ContainsFunc(i.endpoints, endpoint.hasExpired)
}

// hasNoWayBack reports whether an undo would return to an expired certificate.
func (i *inspection) hasNoWayBack() bool {
	return i.hasExpired() || slices.ContainsFunc(i.installed.previousChains, certchain.HasExpired)
}

// isStranded reports whether a node makes no handshake, and may make none until it has a new certificate. For
// example, a restarted member of etcd serves no client while its peers refuse its expired certificate.
func (i *inspection) isStranded() bool { return i.silence != nil && i.installed.hasExpired() }

// checkLosesNoKey refuses a file that has a certificate together with its key, as HAProxy's often do.
func (i *inspection) checkLosesNoKey() error {
	for _, name := range i.installed.filesWithKeys {
		if slices.Contains(i.replacedFiles(), name) {
			hint := "name separate files for the certificate and the key, and let the command reload write that file from both"
			return refusef(hint, "%s has a private key beside its certificate, and a delivery would lose that key", i.placeOf(name))
		}
	}
	return nil
}

// checkFilesApart refuses holders that would overwrite each other's files.
func checkFilesApart(holders []holder) error {
	for _, writer := range holders {
		for _, other := range holders {
			if other.ID == writer.ID || writer.sharesAllFilesWith(other) {
				continue
			}
			for _, place := range writer.placesOf(writer.replacedFiles()) {
				if slices.Contains(other.placesOf(other.ownFiles()), place) {
					return sharedFileError(writer, other, place)
				}
			}
		}
	}
	return nil
}

func sharedFileError(first, second holder, place string) error {
	if first.Name == "" && second.Name == "" {
		return refusef("give each node a folder of its own, with {node} in tls.dir", "nodes %s and %s share %s", first.Node, second.Node, place)
	}
	hint := "name each file in only one table of the recipe; under tls.sign, two certificates can share a key if both have keep_key = true"
	return refusef(hint, "%s and %s share %s", first, second, place)
}

// namedPlaces returns the places of all files that the recipe names.
func namedPlaces(holders []holder) []string {
	var places []string
	for _, h := range holders {
		places = append(places, h.placesOf(slices.Concat(h.CertFiles, h.KeyFiles, h.CAFiles))...)
	}
	return places
}

func (h holder) placesOf(names []string) []string {
	var places []string
	for _, name := range names {
		places = append(places, h.placeOf(name))
	}
	return places
}

// placeOf returns the machine and the path of a file, as in db1:/etc/etcd/tls/tls.crt.
func (h holder) placeOf(name string) string {
	if !path.IsAbs(name) {
		name = path.Join(h.Dir, name)
	}
	return fmt.Sprintf("%s:%s", h.Host, name)
}

const handshakeLimit = 10 * time.Second

// endpoint is the state of one address of a node, as handshakes show it.
type endpoint struct {
	address *url.URL
	chain   []*x509.Certificate
	// With this alert the server refuses the recipe's client certificate, or demands one that the recipe lacks.
	refusal error
	// The server refuses clients of these roots, although they are in the folder's bundle.
	wronglyRefused []*x509.Certificate
	// The server accepts clients of these roots, although they have left the bundle.
	wronglyAccepted []*x509.Certificate
}

// checkTrust fails if the server's trust differs from the folder's bundle.
func (e endpoint) checkTrust() error {
	if len(e.wronglyRefused) > 0 {
		return fmt.Errorf("%s refuses clients of the authority %q", e.address.Host, e.wronglyRefused[0].Subject.CommonName)
	}
	if len(e.wronglyAccepted) > 0 {
		return fmt.Errorf("%s still accepts clients of the authority %q", e.address.Host, e.wronglyAccepted[0].Subject.CommonName)
	}
	return nil
}

// checkServes fails unless the server presents one of the leaves, and trusts the folder's bundle.
func (e endpoint) checkServes(leaves ...*x509.Certificate) error {
	if !slices.ContainsFunc(leaves, e.chain[0].Equal) {
		return fmt.Errorf("%s serves the serial number %s instead of %s", e.address.Host, pki.Serial(e.chain[0]), pki.Serial(leaves[0]))
	}
	return e.checkTrust()
}

func (e endpoint) hasExpired() bool { return certchain.HasExpired(e.chain) }

func shakeHands(ctx context.Context, address *url.URL, own ...tls.Certificate) (handshake.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeLimit)
	defer cancel()
	return handshake.Try(ctx, address, own)
}

func (f *folder) endpointsOf(ctx context.Context, h holder) ([]endpoint, error) {
	var all []endpoint
	for _, address := range h.Served {
		found, err := f.examine(ctx, address)
		if err != nil {
			return nil, fmt.Errorf("%s makes no handshake at %s: %w", h, address.Host, err)
		}
		all = append(all, found)
	}
	return all, nil
}

// examine finds out what an address serves. If it asks clients for a certificate, it also tries one
// from each authority whose key is in the folder.
func (f *folder) examine(ctx context.Context, address *url.URL) (endpoint, error) {
	first, err := shakeHands(ctx, address, f.client...)
	found := endpoint{address: address, chain: first.Chain, refusal: first.Refusal}
	if err != nil || !first.AsksForCertificate || !f.hasAuthority() {
		return found, err
	}

	for _, name := range []string{"ca", "ca-next", "ca-old"} {
		err = f.tryAuthority(ctx, &found, filepath.Join(f.dir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return found, err
		}
	}
	return found, nil
}

// tryAuthority records in found whether the address treats clients of the authority in dir otherwise than the folder's
// bundle says.
func (f *folder) tryAuthority(ctx context.Context, found *endpoint, dir string) error {
	issuer, err := tls.LoadX509KeyPair(filepath.Join(dir, "intermediate.crt"), filepath.Join(dir, "intermediate.key"))
	if err != nil || time.Now().After(issuer.Leaf.NotAfter) {
		return err
	}

	root, err := pki.ReadCert(filepath.Join(dir, "root.crt"))
	if err != nil {
		return err
	}

	isAccepted, err := f.acceptsClientOf(ctx, found.address, &issuer)
	if err != nil || isAccepted == slices.ContainsFunc(f.bundle, root.Equal) {
		return err
	}
	if !isAccepted {
		found.wronglyRefused = append(found.wronglyRefused, root)
		return nil
	}
	// Some servers ask for a certificate, and do not verify it in the handshake.
	acceptsAnybody, err := f.acceptsClientOf(ctx, found.address, nil)
	if !acceptsAnybody {
		found.wronglyAccepted = append(found.wronglyAccepted, root)
	}
	return err
}

// acceptsClientOf makes a handshake with a certificate that exists only for this purpose. A new
// authority has signed nothing else at the time when its trust must be proven. The key never leaves
// this function. With a nil issuer, the certificate signs itself.
func (f *folder) acceptsClientOf(ctx context.Context, address *url.URL, issuer *tls.Certificate) (bool, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return false, err
	}
	template := &x509.Certificate{
		NotBefore:   time.Now().Add(-certrules.Backdate),
		NotAfter:    time.Now().Add(time.Hour),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	template.Subject.CommonName = "tidal trust check"
	if len(f.client) > 0 && f.client[0].Leaf.Subject.CommonName != "" { // The server may admit only certain names.
		template.Subject.CommonName = f.client[0].Leaf.Subject.CommonName
	}
	// Without a host name, OpenSSL holds a dotted common name against the root's name constraints.
	template.DNSNames = []string{"localhost"}
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	leaf, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	if err != nil {
		return false, err
	}
	chain := append([][]byte{leaf}, issuer.Certificate...)
	result, err := shakeHands(ctx, address, tls.Certificate{Certificate: chain, PrivateKey: key})
	return result.Refusal == nil, err
}
