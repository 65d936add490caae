package authority

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/contexts"
)

const (
	defaultAutoLife = 30 * 24 * time.Hour
	// A record keeps the last rotations and thefts. A holder that has missed more rotations needs a token.
	maxSuccessions = 16
	maxStolenKeys  = 128
)

// Draft is the next trust record of a cluster.
type Draft struct {
	cl       Cluster
	dir      string
	Registry api.Registry
	Current  api.Trust        // zero if there is none
	signed   *api.SignedTrust // Current, or nil

	life    time.Duration
	issuers []api.IssuerKey
	Stolen  []string // fingerprints of keys
}

// ReadRegistry returns the registry, which is empty unless certificates are automatic.
func ReadRegistry(ctx context.Context, cl Cluster) (api.Registry, error) {
	r, err := cl.Registry(ctx)
	if err != nil {
		return r, fmt.Errorf("read the registry of certificates: %w", err)
	}
	return r, nil
}

// AutomaticRegistry is ReadRegistry for a command that needs automatic certificates.
func AutomaticRegistry(ctx context.Context, cl Cluster) (api.Registry, error) {
	r, err := ReadRegistry(ctx, cl)
	if err == nil && r.Trust == nil {
		err = errNotAutomatic()
	}
	return r, err
}

func errNotAutomatic() error {
	return fault.WithHint(fault.WithCode(fault.Refused, errors.New("the certificates of this cluster are not automatic")),
		"with certificates in files, use `tidal certs issue client NAME=ROLE`, `tidal certs issue node ID=HOST` and `tidal certs revoke NAME`; "+
			"`tidal certs auto on` makes them automatic, which cannot be undone")
}

// DraftTrust returns a draft with the newest record, without the issuers that are retired or revoked. That record is the
// cluster's or the directory's copy, which lets the clients of a lost cluster follow a new one. The root will sign the
// draft's content, so a record that it has not signed counts for nothing: a stolen node can change the metadata.
func DraftTrust(ctx context.Context, cl Cluster, dir string) (*Draft, error) {
	d := &Draft{cl: cl, dir: dir, life: defaultAutoLife}
	var err error
	if d.Registry, err = ReadRegistry(ctx, cl); err != nil {
		return nil, err
	}
	var copied api.SignedTrust
	if text, readErr := files.ReadLimited(filepath.Join(dir, contexts.TrustFile), api.MaxTrust); readErr == nil {
		_ = json.Unmarshal(text, &copied) // a damaged copy is like none
	}
	for _, s := range []*api.SignedTrust{d.Registry.Trust, &copied} {
		if s == nil || !signedIn(dir, s) {
			continue
		}
		if t, decodeErr := s.Decode(); decodeErr == nil && t.Number > d.Current.Number {
			d.Current = t
			d.signed = s
			d.life = t.Lifetime()
		}
	}
	for _, c := range ParseCerts(d.Current.Issuers) {
		if slices.ContainsFunc(d.Registry.Issuers, func(i api.Issuer) bool { return i.Key == certrules.KeyOf(c) && i.State != api.IssuerRetired }) {
			d.issuers = append(d.issuers, api.IssuerKey{Node: c.Subject.SerialNumber, PublicKey: c.RawSubjectPublicKeyInfo})
		}
	}
	return d, nil
}

// ParseCerts parses certificates that a node has accepted.
func ParseCerts(der [][]byte) (certs []*x509.Certificate) {
	for _, b := range der {
		if c, err := x509.ParseCertificate(b); err == nil {
			certs = append(certs, c)
		}
	}
	return certs
}

// DropIssuer leaves a node's issuer key out of the record.
func (d *Draft) DropIssuer(node string) {
	d.issuers = slices.DeleteFunc(d.issuers, func(i api.IssuerKey) bool { return i.Node == node })
}

// AddIssuer asks a member for its issuer key.
func (d *Draft) AddIssuer(ctx context.Context, members []api.Member, node string) error {
	i := slices.IndexFunc(members, func(m api.Member) bool { return m.Node == node })
	switch {
	case i < 0:
		return api.NoNode(node)
	case !members[i].Live || members[i].Lease == nil || members[i].Leaving:
		return fault.WithCode(fault.Refused, fmt.Errorf("node %s is down or is being removed, and cannot become an issuer", node))
	}
	key, err := d.cl.IssuerKey(ctx, members[i].Lease.Address)
	if err != nil {
		return fmt.Errorf("get the issuer key of node %s: %w", node, err)
	}
	if key.Node != node {
		return fault.WithCode(fault.Refused, fmt.Errorf("node %s answers at %s, the address of node %s", key.Node, members[i].Lease.Address, node))
	}
	d.DropIssuer(node)
	d.issuers = append(d.issuers, key)
	return nil
}

// Signers returns the roots that sign the record and the issuers in a phase of a rotation. The old root signs the
// record until it is dropped, so that a rollback leaves nothing behind that the abandoned root could use.
func Signers(r api.Rotation) (record, issuers string) {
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

// Publish signs and stores the record, with the roots of the directory's bundle. An unchanged record keeps its number.
func (d *Draft) Publish(ctx context.Context, rotation api.Rotation) error {
	recordRoot, issuerRoot := Signers(rotation)
	lost := rotation.Active() && !HasRoot(d.dir, rotation.Old)
	if lost {
		recordRoot = rotation.New
	}
	signer, err := pki.OpenRoot(d.dir, recordRoot)
	if err != nil {
		return err
	}

	next := d.base()
	if next.Cluster, err = clusterName(ctx, d.cl); err != nil {
		return err
	}
	bundle, err := pki.PublicPEM(BundleFile(d.dir))
	if err != nil {
		return err
	}
	next.Roots = certrules.DecodePEM(bundle)
	if next.Issuers, err = d.certify(ctx, issuerRoot); err != nil {
		return err
	}
	if next.Bridge, err = d.bridge(ctx, &next, rotation); err != nil {
		return err
	}
	if rotation.Phase == api.RotateDrop && !lost {
		if err = d.succeed(&next, rotation.Old, signer.Certificate()); err != nil {
			return err
		}
	}

	signed := d.signed
	if !reflect.DeepEqual(next, d.Current) {
		// The time orders the records of a cluster that is founded again under the same authority.
		next.Number = max(next.Number+1, uint64(time.Now().Unix()))
		if signed, err = signTrust(signer, &next); err != nil {
			return err
		}
	}

	switch err = d.cl.PublishTrust(ctx, *signed); {
	case api.CodeOf(err) == api.CodeBadRequest: // the lifetime
		return fault.WithCode(fault.Usage, err)
	case err != nil:
		return fmt.Errorf("publish the trust record: %w", err)
	}
	d.Current = next
	d.signed = signed

	// The copy in the directory lets the clients of a lost cluster follow a new one.
	text, err := json.Marshal(signed)
	if err != nil {
		return err
	}
	return fault.WithCode(fault.Config, files.Replace(filepath.Join(d.dir, contexts.TrustFile), append(text, '\n'), files.Private))
}

// base returns the current record with the draft's settings.
func (d *Draft) base() api.Trust {
	t := d.Current
	t.Life = int64(d.life / time.Second)
	for _, key := range d.Stolen {
		if !slices.Contains(t.Revoked, key) {
			t.Revoked = lastOf(append(slices.Clone(t.Revoked), key), maxStolenKeys)
		}
	}
	return t
}

func lastOf[T any](all []T, n int) []T { return all[max(0, len(all)-n):] }

func clusterName(ctx context.Context, cl Cluster) (string, error) {
	s, err := cl.Status(ctx)
	if err != nil {
		return "", fmt.Errorf("ask for the cluster's name: %w", err)
	}
	return s.Cluster, nil
}

// certify returns the issuers' certificates under a root, in the order of their nodes. It keeps those that exist.
func (d *Draft) certify(ctx context.Context, fingerprint string) (der [][]byte, _ error) {
	have := ParseCerts(d.Current.Issuers)
	root, err := pki.OpenRoot(d.dir, fingerprint)
	if fingerprint != "" && !HasRoot(d.dir, fingerprint) {
		return d.keepIssuers(have, err)
	}
	if err != nil {
		return nil, err
	}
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

// keepIssuers is certify under a lost root. It returns lost if the draft has a new issuer.
func (d *Draft) keepIssuers(have []*x509.Certificate, lost error) (der [][]byte, _ error) {
	for _, key := range d.issuers {
		i := slices.IndexFunc(have, func(c *x509.Certificate) bool { return slices.Equal(c.RawSubjectPublicKeyInfo, key.PublicKey) })
		if i < 0 {
			return nil, fault.WithHint(lost, "`tidal certs rotate` completes the change to the new authority, which can then certify issuers")
		}
		der = append(der, have[i].Raw)
	}
	return der, nil
}

// bridge returns the root of a record's issuers as its predecessor has signed it, or nil.
func (d *Draft) bridge(ctx context.Context, t *api.Trust, rotation api.Rotation) ([]byte, error) {
	root := IssuersRoot(t)
	if root == nil {
		return nil, nil
	}
	if have, err := x509.ParseCertificate(t.Bridge); err == nil && slices.Equal(have.RawSubjectPublicKeyInfo, root.RawSubjectPublicKeyInfo) {
		return t.Bridge, nil
	}
	if !rotation.Active() || pki.Fingerprint(root) != rotation.New {
		return nil, nil
	}
	old, err := d.Bridging(ctx, rotation)
	if old == nil {
		return nil, err
	}
	c, err := old.CertifySuccessor(ctx, root)
	if err != nil {
		return nil, err
	}
	return c.Raw, nil
}

// Bridging returns the old root of a rotation if it can sign a bridge that outlasts a certificate, or else nil.
func (d *Draft) Bridging(ctx context.Context, rotation api.Rotation) (*pki.RootKey, error) {
	sends, err := HasKeysLevel(ctx, d.cl)
	if !sends || !HasRoot(d.dir, rotation.Old) {
		return nil, err
	}
	old, err := pki.OpenRoot(d.dir, rotation.Old)
	if err != nil || time.Until(old.Certificate().NotAfter) < 2*d.life {
		return nil, err
	}
	return old, nil
}

// succeed adds the old root's statement that the new one replaces it, for holders that have missed the rotation.
func (d *Draft) succeed(t *api.Trust, old string, next *x509.Certificate) error {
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

// EditTrust returns a draft for a cluster whose certificates are automatic, and the rotation to publish it in.
func EditTrust(ctx context.Context, cl Cluster, dir string) (*Draft, api.Rotation, error) {
	rotation, err := cl.Rotation(ctx)
	if err != nil {
		return nil, rotation, fmt.Errorf("get the state of the rotation: %w", err)
	}
	d, err := DraftTrust(ctx, cl, dir)
	if err != nil {
		return nil, rotation, err
	}
	if d.Registry.Trust == nil {
		return nil, rotation, errNotAutomatic()
	}
	signer, _ := Signers(rotation)
	if signer != "" && !HasRoot(dir, signer) {
		signer = rotation.New
	}
	if _, err = pki.OpenRoot(dir, signer); err != nil { // before anything changes
		return nil, rotation, err
	}
	return d, rotation, d.refuseUnrecorded()
}

// KeysOf returns the fingerprints of a node's issuer keys and of its own key.
func (d *Draft) KeysOf(node string) (issuers, own []string) {
	r := &d.Registry
	for _, i := range d.issuers { // these are signed, and the thief may have changed the registry
		if i.Node == node {
			issuers = append(issuers, certrules.Fingerprint(i.PublicKey))
		}
	}
	for _, i := range r.Issuers {
		if i.Node == node && !slices.Contains(issuers, i.Key) {
			issuers = append(issuers, i.Key)
		}
	}
	for _, e := range r.Enrolled {
		if e.Key != "" && api.NodeOf(e.Identity) == node {
			own = append(own, e.Key)
		}
	}
	return issuers, own
}
