package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/pki"
	"tidal/pki/certrules"
)

// registry restores the revocations and the enrolled keys of a backup, and the revocations that came after it.
type registry struct {
	cl      *client.Client
	ownCert string

	past    *backup.Certificates // nil: there is nothing to restore
	skipped error                // why the cluster has no use for past

	dir      string           // of the authority; "" if this machine has none
	recorded []api.Revocation // by dir
	repeated int              // the number of those that the cluster and the backup lacked
}

// choose selects the registry of a backup.
func (r *registry) choose(h *backup.Header) {
	r.past = h.Certificates
	if r.past != nil && r.past.Time.IsZero() {
		r.past.Time = h.Created
	}
}

// UseRevocations gives the restore the revocations that the authority's directory has recorded, which may be newer than
// any backup. dir is "" if this machine has no such directory.
func (r *Restore) UseRevocations(dir string, recorded []api.Revocation) {
	r.registry.dir = dir
	r.registry.recorded = recorded

	isOtherCluster := r.Header.ClusterID != r.target.clusterID
	if dir == "" && r.HasTLS && isOtherCluster {
		r.Notes.Notef("warning: a certificate or a grant that was revoked after the backup is valid here, unless --dir names the authority's directory")
	}
}

// repeatRecorded revokes what the directory has recorded, and neither the cluster nor the backup lists.
func (r *registry) repeatRecorded(ctx context.Context) error {
	if len(r.recorded) == 0 {
		return nil
	}
	listed, err := r.cl.Revoked(ctx)
	if err != nil {
		return err
	}

	if r.past != nil {
		listed = append(listed, r.past.Revoked...)
	}

	isListed := map[string]bool{}
	for _, revocation := range listed {
		isListed[cmp.Or(revocation.Key, revocation.Serial)] = true
	}
	var later backup.Certificates
	for _, revocation := range r.recorded {
		if !isListed[cmp.Or(revocation.Key, revocation.Serial)] {
			revocation.Reason = "recorded by the authority's directory before a restore"
			later.Revoked = append(later.Revoked, revocation)
		}
	}

	r.repeated = len(later.Revoked)
	if r.repeated == 0 {
		return nil
	}
	return later.Restore(ctx, r.cl)
}

func (r *registry) restore(ctx context.Context) error {
	if err := r.spareOwnKey(); err != nil {
		return err
	}

	// These come first, so that the backup cannot enrol a key that was revoked since.
	if err := r.repeatRecorded(ctx); err != nil {
		return fmt.Errorf("no row was written: repeat the revocations that %s has recorded: %w", r.dir, err)
	}
	if r.past == nil {
		return nil
	}

	switch err := r.past.Restore(ctx, r.cl); {
	case errors.Is(err, backup.ErrOtherAuthority):
		r.skipped = err
	case err != nil:
		return fmt.Errorf("no row was written: restore the registry of certificates: %w", err)
	}
	return nil
}

// spareOwnKey refuses a restore that would lock this command out.
func (r *registry) spareOwnKey() error {
	own, err := pki.ReadCert(r.ownCert)
	if err != nil {
		return nil //nolint:nilerr // a plaintext cluster
	}
	serial := pki.Serial(own)
	key := certrules.KeyOf(own)
	coversOwn := func(v api.Revocation) bool { return v.Covers(serial, key) }

	var revoker string
	switch {
	case r.past != nil && slices.ContainsFunc(r.past.Revoked, coversOwn):
		revoker = "the backup"
	case slices.ContainsFunc(r.recorded, coversOwn):
		revoker = "the directory " + r.dir
	default:
		return nil
	}
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("nothing was written: %s revokes %s, the certificate of this command", revoker, r.ownCert)),
		"give it a new key with `tidal certs renew CLIENT --rekey --dir DIR`, or restore as another admin")
}

// report says what was restored, and what the operator must still do.
func (r *registry) report(ctx context.Context, notes phrase.Notes) {
	if r.repeated > 0 {
		notes.Notef("repeated %s that %s has recorded", plural.Count(r.repeated, "revocation"), r.dir)
	}

	switch {
	case r.past == nil:
		return
	case r.skipped != nil:
		notes.Notef("note: the backup's registry of certificates is not restored, and its clients need new tokens: %v", r.skipped)
		return
	}

	notes.Notef("restored the registry of certificates: %s, %s", plural.Count(len(r.past.Enrolled), "key"), plural.Count(len(r.past.Revoked), "revocation"))
	current, err := r.cl.Registry(ctx)
	revoked, listErr := r.cl.Revoked(ctx)
	if err = cmp.Or(err, listErr); err != nil {
		notes.Notef("warning: the result cannot be checked: %v", err)
		return
	}

	if current.PrunedUntil.After(r.past.Time) && len(r.past.Enrolled) > 0 {
		notes.Notef("warning: the backup's keys are left out: it is so old that the cluster may have revoked one and pruned that entry; a missing client needs a new token")
	}
	deferred := slices.ContainsFunc(revoked, func(v api.Revocation) bool { return v.Deferred })
	dir := cmp.Or(r.dir, "DIR")
	switch {
	case current.Trust != nil && deferred:
		notes.Notef("the backup revokes keys that nodes run with: these nodes replace them by themselves")
	case current.Trust != nil:
	case deferred:
		notes.Notef("warning: the backup revokes keys that nodes run with, and those keys work until they are replaced\n"+
			"next: `tidal certs auto on --dir %s` (it cannot be undone), after which the nodes replace them, and enrolled clients can renew", dir)
	case len(r.past.Enrolled) > 0:
		notes.Notef("next: `tidal certs auto on --dir %s` (it cannot be undone); until then no enrolled client can renew", dir)
	}
}
