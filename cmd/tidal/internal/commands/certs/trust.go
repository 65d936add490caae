package certs

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/limited"
	"tidal/pki"
)

const (
	defaultAutoLife = 30 * 24 * time.Hour
	// A record keeps the last rotations and thefts. A holder that has missed more rotations needs a token.
	maxSuccessions = 16
	maxStolenKeys  = 128
)

// trustDraft is the next trust record of a cluster.
type trustDraft struct {
	cl       *client.Client
	dir      string
	registry api.Registry
	current  api.Trust        // zero if there is none
	signed   *api.SignedTrust // current, or nil

	life    time.Duration
	issuers []api.IssuerKey
	stolen  []string // fingerprints of keys
}

// readRegistry returns the registry, which is empty for a cluster of an older release.
func readRegistry(ctx context.Context, cl *client.Client) (api.Registry, error) {
	r, err := cl.Registry(ctx)
	if err != nil && api.CodeOf(err) != api.CodeNotFound {
		return r, fmt.Errorf("read the registry of certificates: %w", err)
	}
	return r, nil
}

// automaticRegistry is readRegistry for a command that needs automatic certificates.
func automaticRegistry(ctx context.Context, cl *client.Client) (api.Registry, error) {
	r, err := readRegistry(ctx, cl)
	if err == nil && r.Trust == nil {
		err = errNotAutomatic()
	}
	return r, err
}

func errNotAutomatic() error {
	return shell.WithHint(shell.WithCode(shell.ExitRefused, errors.New("the certificates of this cluster are not automatic")),
		"`tidal certs auto on --dir DIR` makes them so")
}

// draftTrust returns a draft with the newest record, without the issuers that are retired or revoked. That record is the
// cluster's or the directory's copy, which lets the clients of a lost cluster follow a new one. The root will sign the
// draft's content, so a record that it has not signed counts for nothing: a stolen node can change the metadata.
func draftTrust(ctx context.Context, cl *client.Client, dir string) (*trustDraft, error) {
	d := &trustDraft{cl: cl, dir: dir, life: defaultAutoLife}
	var err error
	if d.registry, err = readRegistry(ctx, cl); err != nil {
		return nil, err
	}
	var copied api.SignedTrust
	if text, readErr := limited.ReadFile(filepath.Join(dir, shell.TrustFile), api.MaxTrust); readErr == nil {
		_ = json.Unmarshal(text, &copied) // a damaged copy is like none
	}
	for _, s := range []*api.SignedTrust{d.registry.Trust, &copied} {
		if s == nil || !signedIn(dir, s) {
			continue
		}
		if t, decodeErr := s.Decode(); decodeErr == nil && t.Number > d.current.Number {
			d.current, d.signed, d.life = t, s, t.Lifetime()
		}
	}
	for _, c := range parseCerts(d.current.Issuers) {
		if slices.ContainsFunc(d.registry.Issuers, func(i api.Issuer) bool { return i.Key == keyOf(c) && i.State != api.IssuerRetired }) {
			d.issuers = append(d.issuers, api.IssuerKey{Node: c.Subject.SerialNumber, PublicKey: c.RawSubjectPublicKeyInfo})
		}
	}
	return d, nil
}

// signedIn reports whether a root of a directory has signed a record.
func signedIn(dir string, s *api.SignedTrust) bool {
	return slices.ContainsFunc([]string{"ca", "ca-old", "ca-next"}, func(folder string) bool {
		root, err := pki.ReadCert(filepath.Join(dir, folder, "root.crt"))
		return err == nil && root.CheckSignature(x509.ECDSAWithSHA256, s.Message(), s.Signature) == nil
	})
}

// parseCerts parses certificates that a node has accepted.
func parseCerts(der [][]byte) (certs []*x509.Certificate) {
	for _, b := range der {
		if c, err := x509.ParseCertificate(b); err == nil {
			certs = append(certs, c)
		}
	}
	return certs
}

func (d *trustDraft) dropIssuer(node string) {
	d.issuers = slices.DeleteFunc(d.issuers, func(i api.IssuerKey) bool { return i.Node == node })
}

// addIssuer asks a member for its issuer key.
func (d *trustDraft) addIssuer(ctx context.Context, members []api.Member, node string) error {
	i := slices.IndexFunc(members, func(m api.Member) bool { return m.Node == node })
	switch {
	case i < 0:
		return api.NoNode(node)
	case !members[i].Live || members[i].Lease == nil || members[i].Leaving:
		return shell.WithCode(shell.ExitRefused, fmt.Errorf("node %s is down or is being removed, and cannot become an issuer", node))
	}
	key, err := d.cl.IssuerKey(ctx, members[i].Lease.Address)
	if err != nil {
		return fmt.Errorf("get the issuer key of node %s: %w", node, err)
	}
	if key.Node != node {
		return shell.WithCode(shell.ExitRefused, fmt.Errorf("node %s answers at %s, the address of node %s", key.Node, members[i].Lease.Address, node))
	}
	d.dropIssuer(node)
	d.issuers = append(d.issuers, key)
	return nil
}

// authorities returns the roots that sign the record and the issuers in a phase of a rotation. The old root signs the
// record until it is dropped, so that a rollback leaves nothing behind that the abandoned root could use.
func authorities(r api.Rotation) (record, issuers string) {
	switch r.Phase {
	case api.RotateTrust, api.RotateUndo:
		return r.Old, r.Old
	case api.RotateIssue, api.RotateSoak:
		return r.Old, r.New
	case api.RotateDrop:
		return r.New, r.New
	default:
		return "", "" // the directory's active root
	}
}

// publish signs and stores the record, with the roots of the directory's bundle. An unchanged record keeps its number.
func (d *trustDraft) publish(ctx context.Context, rotation api.Rotation) error {
	recordRoot, issuerRoot := authorities(rotation)
	signer, err := pki.OpenRoot(d.dir, recordRoot)
	if err != nil {
		return err
	}
	next := d.base()
	if next.Cluster, err = clusterName(ctx, d.cl); err != nil {
		return err
	}
	if next.Roots, err = readBundle(d.dir); err != nil {
		return err
	}
	if next.Issuers, err = d.certify(ctx, issuerRoot); err != nil {
		return err
	}
	if rotation.Phase == api.RotateDrop {
		if err = d.succeed(&next, rotation.Old, signer.Certificate()); err != nil {
			return err
		}
	}
	signed := d.signed
	if !reflect.DeepEqual(next, d.current) {
		// The time orders the records of a cluster that is founded again under the same authority.
		next.Number = max(next.Number+1, uint64(time.Now().Unix()))
		if signed, err = signTrust(signer, &next); err != nil {
			return err
		}
	}
	switch err = d.cl.PublishTrust(ctx, *signed); {
	case api.CodeOf(err) == api.CodeBadRequest: // the lifetime
		return shell.WithCode(shell.ExitUsage, err)
	case err != nil:
		return fmt.Errorf("publish the trust record: %w", err)
	}
	d.current, d.signed = next, signed
	text, err := json.Marshal(signed)
	if err != nil {
		return err
	}
	return shell.WithCode(shell.ExitConfig, shell.ReplaceFile(filepath.Join(d.dir, shell.TrustFile), append(text, '\n')))
}

// base returns the current record with the draft's settings.
func (d *trustDraft) base() api.Trust {
	t := d.current
	t.Life = int64(d.life / time.Second)
	for _, key := range d.stolen {
		if !slices.Contains(t.Revoked, key) {
			t.Revoked = lastOf(append(slices.Clone(t.Revoked), key), maxStolenKeys)
		}
	}
	return t
}

func lastOf[T any](all []T, n int) []T { return all[max(0, len(all)-n):] }

func clusterName(ctx context.Context, cl *client.Client) (string, error) {
	s, err := cl.Status(ctx)
	if err != nil {
		return "", fmt.Errorf("ask for the cluster's name: %w", err)
	}
	return s.Cluster, nil
}

func readBundle(dir string) (der [][]byte, _ error) {
	text, err := pki.PublicPEM(bundleFile(dir))
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		der = append(der, block.Bytes)
	}
	return der, err
}

// certify returns the issuers' certificates under a root, in the order of their nodes. It keeps those that exist.
func (d *trustDraft) certify(ctx context.Context, fingerprint string) (der [][]byte, _ error) {
	root, err := pki.OpenRoot(d.dir, fingerprint)
	if err != nil {
		return nil, err
	}
	have := parseCerts(d.current.Issuers)
	slices.SortFunc(d.issuers, func(a, b api.IssuerKey) int { return strings.Compare(a.Node, b.Node) })
	for _, key := range d.issuers {
		i := slices.IndexFunc(have, func(c *x509.Certificate) bool {
			return slices.Equal(c.RawSubjectPublicKeyInfo, key.PublicKey) && c.CheckSignatureFrom(root.Certificate()) == nil
		})
		if i >= 0 {
			der = append(der, have[i].Raw)
			continue
		}
		c, err := root.CertifyIssuer(ctx, key.Node, key.PublicKey, time.Now())
		if err != nil {
			return nil, err
		}
		der = append(der, c.Raw)
	}
	return der, nil
}

// succeed adds the old root's statement that the new one replaces it, for holders that have missed the rotation.
func (d *trustDraft) succeed(t *api.Trust, old string, next *x509.Certificate) error {
	if slices.ContainsFunc(t.Successions, func(s api.Succession) bool { return slices.Equal(s.New, next.Raw) }) {
		return nil
	}
	root, err := pki.OpenRoot(d.dir, old)
	if err != nil {
		return err
	}
	s := api.Succession{Old: root.Certificate().Raw, New: next.Raw}
	if s.Signature, err = root.Sign(s.Message()); err != nil {
		return err
	}
	t.Successions = lastOf(append(slices.Clone(t.Successions), s), maxSuccessions)
	return nil
}

func signTrust(root *pki.RootKey, t *api.Trust) (*api.SignedTrust, error) {
	record, err := json.Marshal(t)
	if err != nil {
		return nil, err
	}
	s := &api.SignedTrust{Record: record}
	s.Signature, err = root.Sign(s.Message())
	return s, err
}
