package rotation

import (
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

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

// endOrphan ends a rotation whose directory is lost.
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
