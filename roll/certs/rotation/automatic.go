package rotation

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

// With automatic certificates a rotation has the same phases. Each publishes a trust record instead of delivering
// files, and nodes and clients do the rest, also those that are down meanwhile.

// checkTime covers one check of a client for a new trust record.
const checkTime = 5 * time.Second

// gate returns the obstacles to the next phase.
type gate = func(context.Context) ([]string, error)

// autoRotation is the state of a rotation in a cluster with automatic certificates.
type autoRotation struct {
	draft    *authority.Draft
	registry api.Registry
	record   api.Trust
	followed time.Time // since when all live nodes have had the phase's record; zero until then
}

// loadAuto sets r.auto if certificates are automatic.
func (r *Rotation) loadAuto(ctx context.Context) error {
	d, err := authority.DraftTrust(ctx, r.o.Cluster, r.o.Dir)
	if err == nil && d.Registry.Trust != nil {
		r.auto = &autoRotation{draft: d, registry: d.Registry, record: d.Current}
	}
	return err
}

// enrolled reports whether a key or an identity renews itself. a may be nil.
func (a *autoRotation) enrolled(match func(api.Enrolment) bool) bool {
	return a != nil && slices.ContainsFunc(a.registry.Enrolled, func(e api.Enrolment) bool { return e.Key != "" && match(e) })
}

// mayMiss reports whether a member can miss the rotation: it renews itself, or needs a token anyway.
func (a *autoRotation) mayMiss(node string) bool {
	return a.enrolled(func(e api.Enrolment) bool { return api.NodeOf(e.Identity) == node }) || (a != nil && slices.Contains(a.registry.CutOff, node))
}

// cannotReload reports whether a key has the long lifetime of a program that reads its files only when it starts.
func (a *autoRotation) cannotReload(key string) bool {
	return a.enrolled(func(e api.Enrolment) bool { return e.Key == key && e.Life > a.record.Life })
}

func (a *autoRotation) hasKey(key string) bool {
	return a.enrolled(func(e api.Enrolment) bool { return e.Key == key })
}

// issuedUnder reports whether the record's issuers are those of a root.
func (a *autoRotation) issuedUnder(root string) bool {
	above := authority.IssuersRoot(&a.record)
	return above != nil && pki.Fingerprint(above) == root
}

// publish publishes the record of the current phase, unless the cluster has it.
func (r *Rotation) publish(ctx context.Context) error {
	d, err := authority.DraftTrust(ctx, r.o.Cluster, r.o.Dir)
	if err == nil {
		err = d.Publish(ctx, r.state)
	}
	if err == nil {
		r.auto = &autoRotation{draft: d, registry: d.Registry, record: d.Current}
	}
	return err
}

// autoPhase returns the step and the gate of a phase for automatic certificates. The step also publishes the phase's
// trust record, and the gate also waits until the nodes and the enrolled clients have followed that.
func (r *Rotation) autoPhase(do func(context.Context) error, open gate) (func(context.Context) error, gate) {
	step := func(ctx context.Context) error {
		if err := do(ctx); err != nil || r.state.Phase == api.RotateIssue { // its gate publishes
			return err
		}
		return r.publish(ctx)
	}
	return step, func(ctx context.Context) ([]string, error) {
		left, err := r.autoObstacles(ctx)

		// The record of the phase issue changes the nodes' certificates, so it is published only once no known client
		// would be locked out by that.
		if err == nil && len(left) == 0 && r.state.Phase == api.RotateIssue && !r.auto.issuedUnder(r.state.New) {
			if err = r.publish(ctx); err == nil {
				left, err = r.autoObstacles(ctx)
			}
		}
		if err != nil || len(left) > 0 || r.state.Phase == api.RotateIssue {
			return left, err
		}

		left = r.awaitClients()
		if len(left) > 0 {
			return left, nil
		}
		return open(ctx)
	}
}

// autoObstacles returns the members that have not followed the record. Before the issuers change, it returns the clients
// with files that would be locked out.
func (r *Rotation) autoObstacles(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	if err != nil {
		return nil, err
	}

	if r.state.Phase == api.RotateIssue && !r.auto.issuedUnder(r.state.New) {
		clients, err := r.lockedOutByIssuers(ctx, all)
		return append(open, clients...), err
	}

	if r.state.Phase == api.RotateSoak && len(open) == 0 { // a silent node may have any key
		keys, err := r.keysInUse(ctx, all)
		if err != nil {
			return nil, err
		}
		open = append(open, keys...)
	}

	_, root := authority.Signers(r.state)
	return append(open, obstaclesOf(all, func(m *authority.Member) string {
		switch {
		case m.Renewal == nil:
			return "has no automatic certificate"
		case m.Renewal.Trust < r.auto.record.Number || m.Renewal.Root != root:
			return "has not followed the trust record: " + renewalState(m)
		}
		return ""
	})...), nil
}

// lockedOutByIssuers returns the recent clients that could not verify the nodes under the new root.
func (r *Rotation) lockedOutByIssuers(ctx context.Context, all []*authority.Member) (open []string, _ error) {
	if r.o.Force {
		return nil, nil
	}

	bridging, err := r.auto.draft.Bridging(ctx, r.state)
	if err != nil {
		return nil, err
	}
	if r.auto.registry, err = authority.ReadRegistry(ctx, r.o.Cluster); err != nil { // clients enrol meanwhile
		return nil, err
	}

	switch {
	case r.lost:
		open = r.auto.trustOnlyLostRoot()
	case bridging == nil:
		open = r.mayLackNewRoot(authority.RecentKeys(all, max(r.o.Soak, certrules.RecentClient)))
	}

	// An enrolled client follows the trust record, so only the others can depend on files from the operator.
	for _, m := range all {
		m.Handshakes = slices.DeleteFunc(m.Handshakes, func(h api.Handshake) bool { return r.auto.hasKey(h.Key) })
	}
	clients, err := r.clientsWithOldFiles(all)
	return append(open, clients...), err
}

// trustOnlyLostRoot returns the clients that were enrolled under a lost authority, also the idle ones.
func (a *autoRotation) trustOnlyLostRoot() (open []string) {
	for _, e := range a.registry.Enrolled {
		if e.BeforeRotation && api.NodeOf(e.Identity) == "" {
			open = append(open, fmt.Sprintf("client %s trusts only the lost root: give it a new token, or run `tidal certs revoke %.16s`", certrules.Holder(e.Identity), e.ID))
		}
	}
	return open
}

// mayLackNewRoot returns the clients that cannot reload, and may have read their files before the rotation.
func (r *Rotation) mayLackNewRoot(recent []authority.Handshake) (open []string) {
	for _, h := range recent {
		before := r.auto.enrolled(func(e api.Enrolment) bool { return e.Key == h.Key && e.BeforeRotation })
		if h.Root == r.state.Old && before && r.auto.cannotReload(h.Key) {
			open = append(open, "client "+certrules.Holder(h.Identity)+" may lack the new root: run `tidal certs enrol` on its folder, restart it, and go on with --force")
		}
	}
	return open
}

// notRestarted returns the recent clients that cannot reload, and still have a certificate under the old root.
func (r *Rotation) notRestarted(all []*authority.Member) (open []string) {
	for _, h := range authority.RecentKeys(all, max(r.o.Soak, certrules.RecentClient)) {
		if h.Root == r.state.Old && r.auto.cannotReload(h.Key) {
			open = append(open, "client "+certrules.Holder(h.Identity)+" last connected with its old certificate: run `tidal certs enrol` on its folder, and restart it")
		}
	}
	return open
}

// unseenEnrolled returns the names of the enrolled clients with a key whose last known handshake was not under the new root.
// After the loss of the authority, trustOnlyLostRoot names the clients, because they cannot renew.
func (r *Rotation) unseenEnrolled(all []*authority.Member) (names []string) {
	if r.auto == nil || r.lost {
		return nil
	}
	renewed := map[string]bool{}
	for _, h := range authority.RecentKeys(all, max(r.o.Soak, certrules.RecentClient)) {
		renewed[h.Key] = h.Root == r.state.New
	}
	for _, e := range r.auto.registry.Enrolled {
		if e.Key != "" && api.NodeOf(e.Identity) == "" && !renewed[e.Key] {
			names = append(names, certrules.Holder(e.Identity))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// mayBeForgotten returns an obstacle for each unseen enrolled client, until it has had time to connect to a member that
// has just started.
func (r *Rotation) mayBeForgotten(all []*authority.Member) (open []string) {
	if !startedWithin(all, r.quietTime()) {
		return nil
	}
	for _, name := range r.unseenEnrolled(all) {
		open = append(open, "client "+name+" was not seen with a new certificate, and a node that has just started may have missed its handshakes")
	}
	return open
}

// awaitClients returns an obstacle until every running client has checked for the record, while that has both roots.
// No node sees a client's bundle, so only time can tell.
func (r *Rotation) awaitClients() []string {
	a := r.auto
	both := 0
	for _, root := range authority.ParseCerts(a.record.Roots) {
		if f := pki.Fingerprint(root); f == r.state.Old || f == r.state.New {
			both++
		}
	}
	if both < 2 || !a.enrolled(func(e api.Enrolment) bool { return api.NodeOf(e.Identity) == "" }) {
		return nil
	}

	if a.followed.IsZero() {
		a.followed = time.Now()
	}
	if end := a.followed.Add(2*api.RenewalInterval(a.record.Lifetime()) + checkTime); time.Now().Before(end) {
		return []string{"the enrolled clients' next check, until " + phrase.TimeText(end)}
	}
	return nil
}

// After the loss of the authority, an operator makes a new one and adds its root on each node. A rotation then moves the
// cluster to that root. Only the nodes accept its trust record, so each enrolled client needs a new token.

// replacesLost reports whether the directory has such a new authority, to which no rotation has begun.
func (r *Rotation) replacesLost() bool {
	return r.auto != nil && r.auto.draft.Unrecorded() && (!r.state.Active() || !authority.HasRoot(r.o.Dir, r.state.New))
}

// beginAfterLoss records the start of a rotation to the directory's root. The nodes are known to trust that root.
func (r *Rotation) beginAfterLoss(ctx context.Context) error {
	root, err := pki.ReadCert(authority.RootFile(r.o.Dir))
	if err != nil {
		return err
	}

	old := authority.IssuersRoot(&r.auto.record)
	switch {
	case old == nil:
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s lacks the root that has signed the cluster's trust record", authority.BundleFile(r.o.Dir))),
			"copy bundle.crt from a node's tls.dir, and run `tidal certs bundle add` with it")
	case len(r.o.Allow) > 0:
		return fault.WithHint(fault.Usagef("--allow is for a new authority, and that in %s exists", r.o.Dir), "rotate again afterwards")
	}

	if err = r.coverNames(root); err != nil {
		return err
	}
	if err = r.endOrphan(ctx); err != nil {
		return err
	}

	r.lost = true
	r.state = api.Rotation{Old: pki.Fingerprint(old), New: pki.Fingerprint(root)}
	if err = r.askRekey(); err != nil {
		return err
	}
	return r.advance(ctx, api.RotateTrust)
}

// coverNames returns an error unless a root may sign for the names of all nodes.
func (r *Rotation) coverNames(root *x509.Certificate) error {
	for _, e := range r.auto.registry.Enrolled {
		if _, err := pki.NodeNames(root, e.Names); err != nil {
			return fault.WithHint(fmt.Errorf("%s: %w", e.Identity, err), "make the new authority with --allow for that domain")
		}
	}
	return nil
}

// endOrphan ends a rotation whose directory is lost, so that a new one can begin. It records that rotation as undone,
// or as done if it was dropping the old root already.
func (r *Rotation) endOrphan(ctx context.Context) error {
	for r.state.Active() {
		next := api.RotateUndo
		switch r.state.Phase {
		case api.RotateUndo:
			next = api.RotateUndone
		case api.RotateDrop:
			next = api.RotateDone
		}
		if err := r.advance(ctx, next); err != nil {
			return err
		}
	}
	return nil
}

func (r *Rotation) dropLostRoots(ctx context.Context) error {
	for _, root := range authority.LostRoots(r.o.Dir) {
		if _, err := pki.RemoveRoot(ctx, r.o.Dir, pki.Fingerprint(root), time.Now()); err != nil {
			return err
		}
	}
	return nil
}
