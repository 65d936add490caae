package registry

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/renew"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/pki"
)

// freshTimeout is the wait for a quorum after which the registry is read from the local replica.
const freshTimeout = 3 * time.Second

// Registry returns the trust record, the issuers, the enrolled keys and the open tokens.
func (s *Service) Registry(ctx context.Context) api.Registry {
	ctx, cancel := context.WithTimeout(ctx, freshTimeout)
	defer cancel()
	stale := s.o.Metadata.Fresh(ctx) != nil
	// Between a recovery and the next upkeep, a command would conclude that the certificates are files.
	if h, v := s.holder.Load(), s.o.Metadata.View(); !stale && h != nil && !v.Automatic() {
		stale = s.republish(ctx, v, h.Record()) != nil
	}
	v := s.o.Metadata.View()
	now := unix(s.o.Folder.Now())
	out := api.Registry{Stale: stale, Issuers: []api.Issuer{}, Enrolled: []api.Enrolment{}, PrunedUntil: timeOf(v.KeyHistory.PrunedUntil)}
	for _, m := range v.Members {
		if v.CutOff(m.Node) {
			out.CutOff = append(out.CutOff, m.Node)
		}
	}
	rotation := api.Rotation(v.Rotation)
	if v.Automatic() {
		out.Trust = &v.Trust.Signed
	}
	for _, i := range v.Trust.Issuers {
		if !v.KeyRevoked(i.Key) {
			out.Issuers = append(out.Issuers, api.Issuer{Node: i.Node, Key: i.Key, State: issuerState(v, i), RevokeAt: timeOf(i.RevokeAt)})
		}
	}
	for _, e := range v.Enrolled {
		if e.Key != "" || e.Expires >= now {
			out.Enrolled = append(out.Enrolled, api.Enrolment{
				ID: e.ID, Identity: e.Identity, Names: e.Names, PublicKey: e.PublicKey, Key: e.Key,
				Life: int64(e.Life), Expires: timeOf(e.Expires), Used: timeOf(e.Used),
				BeforeRotation: rotation.Active() && e.Key != "" && (e.Epoch == 0 || v.BeforeRotation(e.Epoch)),
			})
		}
	}
	slices.SortStableFunc(out.Enrolled, func(a, b api.Enrolment) int { return strings.Compare(a.Identity, b.Identity) })
	return out
}

func issuerState(v *meta.View, i wire.Issuer) string {
	switch _, member := v.Member(i.Node); {
	case v.Withdrawn(i):
		return api.IssuerRetired
	case !member:
		return api.IssuerAbsent
	case !v.Live(i.Node):
		return api.IssuerDown
	}
	return api.IssuerActive
}

// PublishTrust stores a trust record that one of the node's roots has signed.
func (s *Service) PublishTrust(ctx context.Context, signed api.SignedTrust) error {
	if s.o.Keys == nil {
		return errPlaintext()
	}
	r, err := renew.Verify(signed, s.o.Cluster, renew.Among(s.o.Keys.Roots()))
	if err != nil {
		return &api.Error{Code: api.CodeConflict, Message: err.Error(), Hint: "sign it with the authority that the nodes trust"}
	}
	if above := s.o.Keys.Issuers(); len(above) > 0 && !slices.ContainsFunc(r.Roots, above[len(above)-1].Equal) {
		return &api.Error{Code: api.CodeConflict, Message: "the trust record lacks the root that node " + s.o.Node + " depends on", Hint: "`tidal certs rotate` replaces a root"}
	}
	if len(r.Issuers) == 0 {
		return apierr.BadRequest("the trust record has no issuer")
	}
	if err = checkLife(int64(r.Life / time.Second)); err != nil {
		return err
	}
	return s.publish(ctx, r)
}

// outdated reports whether the node has a newer trust record, or the metadata another one that is at least as new and
// that a trusted root has signed.
func (s *Service) outdated(r *renew.Record, v *meta.View) bool {
	roots := s.o.Keys.Roots()
	if h := s.holder.Load(); h != nil {
		if h.Record().Number > r.Number {
			return true
		}
		roots = slices.Concat(roots, h.Record().Roots)
	}
	stored, err := renew.Verify(v.Trust.Signed, s.o.Cluster, renew.Among(roots))
	return err == nil && stored.Number >= r.Number && !bytes.Equal(stored.Signed.Record, r.Signed.Record)
}

// republish gives the metadata the node's trust record if it has an older one, none, or a forged one. It has none after
// a recovery and on empty disks.
func (s *Service) republish(ctx context.Context, v *meta.View, r *renew.Record) error {
	// A node that has fallen back on files may have the folder of a former authority.
	if bytes.Equal(r.Signed.Record, v.Trust.Signed.Record) || s.outdated(r, v) || !renew.Among(s.o.Keys.Roots())(r.Signer) {
		return nil
	}
	// After the loss of the authority, the record is signed by a root that this node may not have been given yet.
	isNew := func(root *x509.Certificate) bool { return pki.Fingerprint(root) == v.Rotation.New }
	if rotation := api.Rotation(v.Rotation); rotation.Active() && !slices.ContainsFunc(s.o.Keys.Roots(), isNew) {
		return nil
	}
	return s.publish(ctx, r)
}

// publish stores a verified record, unless there is a newer one.
func (s *Service) publish(ctx context.Context, r *renew.Record) error {
	if err := s.o.Metadata.Fresh(ctx); err != nil {
		return err
	}
	v := s.o.Metadata.View()
	if s.outdated(r, v) {
		return &api.Error{
			Code: api.CodeConflict, Message: fmt.Sprintf("the cluster has a newer trust record than record %d", r.Number),
			Hint: "another command has changed it meanwhile: repeat this one",
		}
	}
	t := wire.Trust{Number: r.Number, Life: uint64(r.Life / time.Second), Signed: r.Signed}
	for _, i := range r.Issuers {
		t.Issuers = append(t.Issuers, wire.Issuer{Node: i.Node, Key: i.Key})
	}
	return s.propose(ctx, wire.RegistryCommand{Action: wire.RegistryPublish, Base: v.Trust.Number, Trust: t})
}

// RetireIssuer makes a node stop signing. Its issuer key is revoked when its last certificate has expired.
func (s *Service) RetireIssuer(ctx context.Context, node string) error {
	return s.propose(ctx, wire.RegistryCommand{Action: wire.RegistryRetire, Node: node})
}

// ForgetKey withdraws a token, or takes a key out of the registry and revokes it.
func (s *Service) ForgetKey(ctx context.Context, id string) error {
	if err := s.propose(ctx, wire.RegistryCommand{Action: wire.RegistryForget, Entry: wire.Enrolment{ID: id}}); err != nil {
		return err
	}
	s.o.Spread(ctx)
	return nil
}

// ChangeNames changes the names for which the nodes' certificates are issued.
func (s *Service) ChangeNames(ctx context.Context, c api.NameChange) error {
	h, err := s.automatic()
	if err != nil {
		return err
	}
	cmd := wire.KeysCommand{Action: wire.KeysRename, Node: c.Node}
	if cmd.Add, err = normalNames(c.Add); err != nil {
		return err
	}
	if cmd.Remove, err = normalNames(c.Remove); err != nil {
		return err
	}
	for _, issuer := range h.Record().Issuers {
		if _, err = pki.NodeNames(issuer.Root, cmd.Add); err != nil {
			return refusal(err)
		}
	}
	v := s.o.Metadata.View()
	next, err := v.Try(&wire.MetaCommand{Kind: wire.MetaKeys, Keys: cmd})
	if err != nil {
		return err
	}
	for _, m := range v.Members {
		u, parseErr := url.Parse(m.Address)
		before := v.EnrolledNode(m.Node)
		after := next.EnrolledNode(m.Node)
		if parseErr == nil && before != nil && renew.Covers(before.Names, u.Hostname()) && !renew.Covers(after.Names, u.Hostname()) {
			return apierr.Conflict("node %s is dialled as %s, and needs that name", m.Node, u.Hostname())
		}
	}
	return s.proposeKeys(ctx, cmd)
}

func normalNames(names []string) (normal []string, _ error) {
	for _, text := range names {
		name, err := pki.ParseName(text)
		if err != nil {
			return nil, refusal(err)
		}
		normal = append(normal, name.String())
	}
	return normal, nil
}
