package rotation

import (
	"cmp"
	"context"
	"crypto/x509"
	"slices"
	"time"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/pki"
)

// With automatic certificates a rotation has the same phases. Each publishes a trust record instead of delivering
// files, and nodes and clients do the rest, also those that are down meanwhile.

// checkTime covers one check of a client for a new trust record.
const checkTime = 5 * time.Second

// gate returns the obstacles to the next phase.
type gate = func(context.Context) ([]string, error)

// autoRotation is the state of a rotation in a cluster with automatic certificates.
type autoRotation struct {
	registry api.Registry
	record   api.Trust
	followed time.Time // since when all live nodes have had the phase's record; zero until then
}

// loadAuto sets r.auto if certificates are automatic.
func (r *Rotation) loadAuto(ctx context.Context) error {
	d, err := authority.DraftTrust(ctx, r.o.Cluster, r.o.Dir)
	if err == nil && d.Registry.Trust != nil {
		r.auto = &autoRotation{registry: d.Registry, record: d.Current}
	}
	return err
}

// enrolled reports whether a key or an identity renews itself. a may be nil.
func (a *autoRotation) enrolled(match func(api.Enrolment) bool) bool {
	return a != nil && slices.ContainsFunc(a.registry.Enrolled, func(e api.Enrolment) bool { return e.Key != "" && match(e) })
}

func (a *autoRotation) hasNode(node string) bool {
	return a.enrolled(func(e api.Enrolment) bool { return api.NodeOf(e.Identity) == node })
}

func (a *autoRotation) hasKey(key string) bool {
	return a.enrolled(func(e api.Enrolment) bool { return e.Key == key })
}

// issuedUnder reports whether the record's issuers are those of a root.
func (a *autoRotation) issuedUnder(root string) bool {
	roots, issuers := authority.ParseCerts(a.record.Roots), authority.ParseCerts(a.record.Issuers)
	i := slices.IndexFunc(roots, func(c *x509.Certificate) bool { return pki.Fingerprint(c) == root })
	return i >= 0 && len(issuers) > 0 && issuers[0].CheckSignatureFrom(roots[i]) == nil
}

// publish publishes the record of the current phase, unless the cluster has it.
func (r *Rotation) publish(ctx context.Context) error {
	d, err := authority.DraftTrust(ctx, r.o.Cluster, r.o.Dir)
	if err == nil {
		err = d.Publish(ctx, r.state)
	}
	if err == nil {
		r.auto = &autoRotation{registry: d.Registry, record: d.Current}
	}
	return err
}

// autoPhase extends the step and the gate of a phase.
func (r *Rotation) autoPhase(do func(context.Context) error, open gate) (func(context.Context) error, gate) {
	step := func(ctx context.Context) error {
		if err := do(ctx); err != nil || r.state.Phase == api.RotateIssue { // its gate publishes
			return err
		}
		return r.publish(ctx)
	}
	return step, func(ctx context.Context) ([]string, error) {
		left, err := r.autoObstacles(ctx)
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
		if r.o.Force {
			return open, nil
		}
		for _, m := range all {
			m.Handshakes = slices.DeleteFunc(m.Handshakes, func(h api.Handshake) bool { return r.auto.hasKey(h.Key) })
		}
		return append(open, r.clientsBehind(all, r.state.Old, max(r.o.Soak, authority.RecentClient))...), nil
	}
	_, root := authority.Signers(r.state)
	return append(open, obstaclesOf(all, func(m *authority.Member) string {
		switch {
		case m.Renewal == nil:
			return "has no automatic certificate"
		case m.Renewal.Trust < r.auto.record.Number || m.Renewal.Root != root:
			return "has not followed the trust record: " + cmp.Or(m.Renewal.Problem, "it is renewing")
		}
		return ""
	})...), nil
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
		return []string{"the enrolled clients' next check, until " + shell.TimeText(end)}
	}
	return nil
}
