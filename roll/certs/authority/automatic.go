package authority

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/node/kit/poll"
	"tidal/node/kit/sleep"
	"tidal/pki"
)

// FollowTimeout is the default wait for the nodes to follow a new trust record.
const FollowTimeout = 2 * time.Minute

// followInterval is the interval for polling the nodes.
const followInterval = 300 * time.Millisecond

// Conversion holds the options of MakeAutomatic.
type Conversion struct {
	Life    time.Duration // 0: as before, or 30 days
	Issuers []string      // none: as before, or the voters of the metadata
	Timeout time.Duration
}

// MakeAutomatic makes the certificates of a running cluster automatic, with the root in dir. It returns once every live
// node uses one, and is idempotent.
func MakeAutomatic(ctx context.Context, notes phrase.Notes, cl Cluster, dir string, o Conversion) error {
	if _, err := pki.OpenRoot(dir, ""); err != nil { // before any node creates a key
		return err
	}
	all, err := AskMembers(ctx, cl)
	if err == nil {
		err = RefuseOther(dir, all)
	}
	if err != nil {
		return err
	}

	s, err := cl.FreshStatus(ctx)
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	d, err := DraftTrust(ctx, cl, dir)
	if err != nil {
		return err
	}
	rotation, err := cl.Rotation(ctx)
	if err != nil {
		return fmt.Errorf("get the state of the rotation: %w", err)
	}
	if rotation.Active() {
		return fault.WithHint(fault.WithCode(fault.Refused, errors.New("a rotation of the authority is under way")), "`tidal certs rotate` completes it")
	}
	if err = d.refuseUnrecorded(); err != nil {
		return err
	}

	d.life = cmp.Or(o.Life, d.life)
	if len(o.Issuers) == 0 && len(d.issuers) == 0 {
		o.Issuers = defaultIssuers(&s)
	}
	for _, node := range o.Issuers {
		if err = d.AddIssuer(ctx, s.Members, node); err != nil {
			return err
		}
	}

	if err = d.Publish(ctx, rotation); err != nil {
		return err
	}
	if err = d.Report(ctx, notes, o.Timeout); err != nil {
		return err
	}
	return awaitEnrolled(ctx, cl, o.Timeout)
}

// awaitEnrolled waits until the registry has the key of each live node, which only then can miss a rotation.
func awaitEnrolled(ctx context.Context, cl Cluster, timeout time.Duration) error {
	return poll.Until(ctx, timeout, followInterval, func(ctx context.Context) error {
		s, err := cl.Status(ctx)
		if err != nil {
			return err
		}
		r, err := cl.Registry(ctx)
		for _, m := range s.Members {
			if err == nil && m.Live && !HasEnrolled(&r, m.Node) {
				err = fmt.Errorf("node %s has not enrolled its key", m.Node)
			}
		}
		return err
	})
}

// defaultIssuers returns the live voters of the metadata that stay.
func defaultIssuers(s *api.Status) (nodes []string) {
	for _, m := range s.Members {
		if m.Voter && m.Live && !m.Leaving {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// Report waits until the live nodes follow a published record, and says what it holds.
func (d *Draft) Report(ctx context.Context, notes phrase.Notes, timeout time.Duration) error {
	down, err := AwaitNodes(ctx, d.cl, timeout, func(m *Member) bool { return m.Renewal.Trust >= d.Current.Number && m.Renewal.IssuedBy != "" })
	if err != nil {
		return err
	}
	var issuers []string
	for _, i := range d.issuers {
		issuers = append(issuers, i.Node)
	}
	notes.Notef("certificates are automatic: they last %s, and are signed by %s", duration.Lifetime(d.life), strings.Join(issuers, ", "))
	if len(down) > 0 {
		notes.Notef("these nodes are down, and will follow when they return: %s", strings.Join(down, ", "))
	}
	WarnOfFewIssuers(ctx, notes, d.cl)
	return nil
}

// AwaitNodes waits until each live node has an automatic certificate and meets a condition, and returns the other members.
func AwaitNodes(ctx context.Context, cl Cluster, timeout time.Duration, met func(*Member) bool) (down []string, _ error) {
	for end := time.Now().Add(timeout); ; {
		nodes, err := AskMembers(ctx, cl)
		var open []string
		down = nil
		for _, n := range nodes {
			switch {
			case n.Address == "":
				down = append(down, n.Node)
			case n.err != nil:
				open = append(open, n.Silence())
			case n.Renewal == nil:
				open = append(open, "node "+n.Node+" has not seen the trust record")
			case !met(n):
				open = append(open, "node "+n.Node+" has no new certificate: "+cmp.Or(n.Renewal.Problem, "it is renewing"))
			}
		}

		if err == nil && len(open) == 0 {
			return down, nil
		}
		if time.Now().After(end) {
			return down, fault.WithHint(fault.WithCode(fault.NotReady, cmp.Or(err, errors.New(strings.Join(open, "\n")))),
				"the nodes keep their certificates and go on trying; `tidal certs check --cluster NAME` shows them")
		}
		if !sleep.For(ctx, followInterval) {
			return nil, ctx.Err()
		}
	}
}

// wantedIssuers is the number of issuers with which the loss of one node stops no renewal.
const wantedIssuers = 2

// signersIn returns the members that may sign.
func signersIn(r *api.Registry) (nodes []string) {
	for _, i := range r.Issuers {
		if (i.State == api.IssuerActive || i.State == api.IssuerDown) && !slices.Contains(r.CutOff, i.Node) {
			nodes = append(nodes, i.Node)
		}
	}
	return nodes
}

// WarnOfFewIssuers prints a warning if certificates are automatic and one lost node would stop their renewal.
func WarnOfFewIssuers(ctx context.Context, notes phrase.Notes, cl Cluster) {
	r, err := cl.Registry(ctx)
	if err != nil || r.Trust == nil {
		return
	}
	signers := signersIn(&r)
	if s, err := cl.Status(ctx); err == nil && len(signers) < min(wantedIssuers, len(s.Members)) {
		notes.Notef("warning: the cluster has %s of certificates, and should have two or more: run `tidal certs issuer add NODE`",
			plural.Count(len(signers), "issuer"))
	}
}

// IsIssuer reports whether a member may sign.
func IsIssuer(r *api.Registry, node string) bool { return slices.Contains(signersIn(r), node) }

// IsLastIssuer reports whether only one member may sign.
func IsLastIssuer(r *api.Registry, node string) bool {
	return slices.Equal(signersIn(r), []string{node})
}

// TopUpIssuers makes live members issuers until the cluster has two besides the nodes in without, or no candidate is
// left. It needs the root's key in dir only if it adds one.
func TopUpIssuers(ctx context.Context, notes phrase.Notes, cl Cluster, dir string, without []string) error {
	r, err := AutomaticRegistry(ctx, cl)
	if err != nil {
		return err
	}
	s, err := cl.FreshStatus(ctx)
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}

	signers := slices.DeleteFunc(signersIn(&r), func(node string) bool { return slices.Contains(without, node) })
	var added []string
	for _, m := range s.Members {
		if len(signers)+len(added) < wantedIssuers && m.Live && !m.Leaving && !slices.Contains(slices.Concat(signers, without, r.CutOff), m.Node) {
			added = append(added, m.Node)
		}
	}
	if len(added) == 0 {
		return nil
	}

	d, rotation, err := EditTrust(ctx, cl, dir)
	if err != nil {
		return err
	}
	for _, node := range added {
		if err = d.AddIssuer(ctx, s.Members, node); err != nil {
			return err
		}
	}
	if err = d.Publish(ctx, rotation); err != nil {
		return err
	}
	notes.Notef("the cluster had too few issuers of certificates, and has got %s", strings.Join(added, " and "))
	_, err = AwaitNodes(ctx, cl, FollowTimeout, func(m *Member) bool { return m.Renewal.Issuer || !slices.Contains(added, m.Node) })
	return err
}

// AddIssuer lets a member sign certificates, and waits until the nodes follow. It needs the root's key in dir.
func AddIssuer(ctx context.Context, notes phrase.Notes, cl Cluster, dir, node string, timeout time.Duration) error {
	d, rotation, err := EditTrust(ctx, cl, dir)
	if err != nil {
		return err
	}
	s, err := cl.FreshStatus(ctx)
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}

	if err = d.AddIssuer(ctx, s.Members, node); err != nil {
		return err
	}
	if err = d.Publish(ctx, rotation); err != nil {
		return err
	}
	return d.Report(ctx, notes, timeout)
}

// HasEnrolled reports whether a node has a key that gets automatic certificates.
func HasEnrolled(r *api.Registry, node string) bool {
	return slices.ContainsFunc(r.Enrolled, func(e api.Enrolment) bool { return e.Key != "" && api.NodeOf(e.Identity) == node })
}

// Renamer changes the names of nodes. client.Client implements it.
type Renamer interface {
	Cluster
	ChangeNames(ctx context.Context, change api.NameChange) error
}

// ChangeNames changes the names in the nodes' automatic certificates, and waits until the live nodes serve those. It
// returns the other members.
func ChangeNames(ctx context.Context, cl Renamer, change api.NameChange, timeout time.Duration) (down []string, _ error) {
	renames, err := HasKeysLevel(ctx, cl)
	if err != nil {
		return nil, err
	}
	if !renames {
		return nil, fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("a running node gets other names only from feature level %d", KeysLevel)),
			"upgrade all nodes, and run `tidal cluster finalize` (it cannot be undone)")
	}
	if err = awaitEnrolled(ctx, cl, timeout); err != nil {
		return nil, err
	}

	err = cl.ChangeNames(ctx, change)
	if api.CodeOf(err) == api.CodeBadRequest { // the names are well formed, so the root excludes one
		err = fault.WithCode(fault.Refused, err)
	}
	if err != nil {
		return nil, fmt.Errorf("change the names: %w", err)
	}
	return AwaitNodes(ctx, cl, timeout, func(m *Member) bool {
		has := func(name string) bool { return slices.Contains(m.Certificates.Names, name) }
		lacks := func(name string) bool { return !has(name) }
		concerned := change.Node == "" || change.Node == m.Node
		return !concerned || (!slices.ContainsFunc(change.Add, lacks) && !slices.ContainsFunc(change.Remove, has))
	})
}
