package certs

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/cmd/tidal/shell"
	"tidal/node/api"
)

// This file holds the gates of a rotation. Each gate queries the members and returns the
// obstacles to the next phase.

// members returns the status of each member, and an obstacle for each member without one.
func (r *rotation) members(ctx context.Context) (all []api.LocalStatus, open []string, err error) {
	s, err := r.cl.Status(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, m := range s.Members {
		if m.Lease == nil || !m.Live {
			if !r.force {
				open = append(open, "node "+m.Node+" is down, and would come back with an untrusted certificate")
			}
			continue
		}
		local, err := r.cl.LocalStatus(ctx, m.Lease.Address)
		switch {
		case err != nil:
			open = append(open, fmt.Sprintf("node %s cannot be asked: %v", m.Node, err))
		case local.Certificates == nil:
			open = append(open, "node "+m.Node+" has no certificates: this is a plaintext cluster")
		default:
			all = append(all, local)
		}
	}
	return all, open, nil
}

// each collects the obstacles that why finds on the members.
func (r *rotation) each(ctx context.Context, why func(api.LocalStatus) string) ([]string, error) {
	all, open, err := r.members(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range all {
		if w := why(m); w != "" {
			if p := m.Certificates.Problem; p != "" {
				w += " (its files cannot be used: " + p + ")"
			}
			open = append(open, "node "+m.Node+" "+w)
		}
	}
	return open, nil
}

func trusts(m api.LocalStatus, root string) bool {
	return slices.ContainsFunc(m.Certificates.Roots, func(r api.Root) bool { return r.Fingerprint == root })
}

// ready: is the gate for starting a rotation.
func (r *rotation) ready(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m api.LocalStatus) string {
		if m.Certificates.Problem != "" {
			return "has not loaded its current files"
		}
		return ""
	})
}

func (r *rotation) trustsBoth(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m api.LocalStatus) string {
		if !trusts(m, r.state.Old) || !trusts(m, r.state.New) {
			return "does not trust both roots yet: give it the bundle.crt from " + r.dir
		}
		return ""
	})
}

func (r *rotation) usesNew(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m api.LocalStatus) string { return r.uses(m, r.files.NewIssuer) })
}

func (r *rotation) uses(m api.LocalStatus, issuer string) string {
	if m.Certificates.Issuer != issuer {
		folder, _ := nodeIn(m.Certificates.Identity)
		return "does not use its new certificate yet: give it the tls.crt from " + r.dir + "/nodes/" + folder
	}
	return ""
}

// noOldConnection: requires that no connection has used a certificate of the old authority, on
// either side, for the soak time.
func (r *rotation) noOldConnection(ctx context.Context) ([]string, error) {
	open, err := r.connections(ctx, false)
	if err != nil {
		r.cleanSince = time.Time{}
		return nil, err
	}
	return r.soaked(open), nil
}

// soaked restarts the soak if there are obstacles, and otherwise reports an unfinished soak as one.
func (r *rotation) soaked(open []string) []string {
	if len(open) > 0 {
		r.cleanSince = time.Time{}
		return open
	}
	if r.cleanSince.IsZero() {
		r.cleanSince = time.Now()
	}
	if end := r.cleanSince.Add(r.soak); time.Now().Before(end) {
		return []string{"the soak, until " + end.UTC().Format(time.RFC3339)}
	}
	return nil
}

func (r *rotation) connections(ctx context.Context, undo bool) ([]string, error) {
	old, err := r.files.OldSerials(r.dir, undo)
	if err != nil {
		return nil, err
	}
	return r.each(ctx, func(m api.LocalStatus) string {
		for _, conn := range m.Connections {
			switch {
			case old[conn.Own]:
				return fmt.Sprintf("has %s with %s, made with its old certificate", shell.Quantity(conn.Count, "connection"), shell.OrDash(conn.Identity))
			case old[conn.Peer]:
				return fmt.Sprintf("has %s with %s, which shows its old certificate: it needs its new one", shell.Quantity(conn.Count, "connection"), conn.Identity)
			}
		}
		return ""
	})
}

func (r *rotation) trustsNewAlone(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m api.LocalStatus) string {
		if trusts(m, r.state.Old) || !trusts(m, r.state.New) {
			return "still trusts the old root: give it the bundle.crt from " + r.dir
		}
		return ""
	})
}

func (r *rotation) usesOld(ctx context.Context) ([]string, error) {
	open, err := r.each(ctx, func(m api.LocalStatus) string { return r.uses(m, r.files.OldIssuer) })
	if err != nil || len(open) > 0 {
		return open, err
	}
	return r.connections(ctx, true)
}

func (r *rotation) trustsOldAlone(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m api.LocalStatus) string {
		if !trusts(m, r.state.Old) || trusts(m, r.state.New) {
			return "still trusts the new root: give it the bundle.crt from " + r.dir
		}
		return ""
	})
}
