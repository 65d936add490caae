package authority

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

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
