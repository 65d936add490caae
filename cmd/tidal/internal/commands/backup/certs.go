package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
	"tidal/node/unstable/certrules"
	"tidal/node/unstable/plural"
	"tidal/pki"
)

// registryRestore restores the revocations and the enrolled keys of a backup.
type registryRestore struct {
	cl     *client.Client
	target shell.Target

	past    *backup.Certificates // nil: there is nothing to restore
	skipped error                // why the cluster has no use for past
}

// choose selects the registry of a backup.
func (r *registryRestore) choose(h *backup.Header) {
	r.past = h.Certificates
	if r.past != nil && r.past.Time.IsZero() {
		r.past.Time = h.Created
	}
}

func (r *registryRestore) restore(ctx context.Context) error {
	if r.past == nil {
		return nil
	}
	if err := r.spareOwnKey(); err != nil {
		return err
	}
	switch err := r.past.Restore(ctx, r.cl); {
	case errors.Is(err, backup.ErrOtherAuthority):
		r.skipped = err
	case err != nil:
		return fmt.Errorf("no row was written: restore the registry of certificates: %w", err)
	}
	return nil
}

// spareOwnKey refuses a backup that would lock this command out.
func (r *registryRestore) spareOwnKey() error {
	own, err := pki.ReadCert(r.target.Cert)
	if err != nil {
		return nil //nolint:nilerr // a plaintext cluster
	}
	serial := pki.Serial(own)
	key := certrules.KeyOf(own)
	if !slices.ContainsFunc(r.past.Revoked, func(v api.Revocation) bool { return v.Covers(serial, key) }) {
		return nil
	}
	return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("nothing was written: the backup revokes %s, the certificate of this command", r.target.Cert)),
		"give it a new key with `tidal certs renew CLIENT --rekey --dir DIR`, or restore as another admin")
}

// report says what was restored, and what the operator must still do.
func (r *registryRestore) report(ctx context.Context, notes shell.Notes) {
	switch {
	case r.past == nil:
		return
	case r.skipped != nil:
		notes.Notef("note: the backup's registry of certificates is not restored, and its clients need new tokens: %v", r.skipped)
		return
	}
	notes.Notef("restored the registry of certificates: %s, %s", plural.Count(len(r.past.Enrolled), "key"), plural.Count(len(r.past.Revoked), "revocation"))
	registry, err := r.cl.Registry(ctx)
	revoked, listErr := r.cl.Revoked(ctx)
	if err = cmp.Or(err, listErr); err != nil {
		notes.Notef("warning: the result cannot be checked: %v", err)
		return
	}
	if registry.PrunedUntil.After(r.past.Time) && len(r.past.Enrolled) > 0 {
		notes.Notef("warning: the backup's keys are left out: it is so old that the cluster may have revoked one and pruned that entry; a missing client needs a new token")
	}
	deferred := slices.ContainsFunc(revoked, func(v api.Revocation) bool { return v.Deferred })
	dir := cmp.Or(authority.DirectoryOf(r.target), "DIR")
	switch {
	case registry.Trust != nil && deferred:
		notes.Notef("the backup revokes keys that nodes run with: these nodes replace them by themselves")
	case registry.Trust != nil:
	case deferred:
		notes.Notef("warning: the backup revokes keys that nodes run with, and those keys work until they are replaced\n"+
			"next: `tidal certs auto on --dir %s` (it cannot be undone), after which the nodes replace them, and enrolled clients can renew", dir)
	case len(r.past.Enrolled) > 0:
		notes.Notef("next: `tidal certs auto on --dir %s` (it cannot be undone); until then no enrolled client can renew", dir)
	}
}
