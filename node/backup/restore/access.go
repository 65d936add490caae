package restore

import (
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/kit/phrase"
)

// RestoresAccess reports whether the clients get their grants back.
func (r *Restore) RestoresAccess() bool { return r.isOfWholeCluster() && !r.NoGrants }

// UseGrantsIfNewer replaces the grants of the backup with those that the authority's directory has recorded since.
func (r *Restore) UseGrantsIfNewer(recordedAt time.Time, clients []api.Access, noAccess bool) {
	if !recordedAt.After(r.savedAt) {
		return
	}

	r.Notes.Notef("using the grants that %s has recorded at %s, which are newer than those of the backup", r.registry.dir, phrase.TimeText(recordedAt))
	r.all.Access = clients
	r.all.Defaults.NoAccess = noAccess
}

// Access returns the grants that are restored, and whether a client without grants will reach no table.
func (r *Restore) Access() (clients []api.Access, noAccess bool) {
	return r.all.Access, r.all.Defaults.NoAccess
}

// PlanAccess decides what clients without grants reach after the restore of a whole cluster, and says so.
//
// A new cluster is closed to them. If it replaces one that was open, it is opened too, because the applications of that
// cluster have no grants. Any other cluster stays closed, so that a restore exposes no table that was protected.
func (r *Restore) PlanAccess() {
	if !r.target.isClosed {
		if r.all.Defaults.NoAccess {
			r.Notes.Notef("as in the backup, a client without grants will reach no table")
		}
		return
	}

	// Without TLS, everybody is an admin.
	if r.all.Defaults.NoAccess || !r.HasTLS {
		return
	}

	isReplacement := r.target.isEmpty && r.target.cluster == r.Header.Cluster
	if isReplacement && !r.mayLackGrants() {
		r.all.OpensAccess = true
		r.Notes.Notef("as in the backup, a client without grants will reach every table; `tidal access default none` closes new clients out")
		return
	}
	r.Notes.Notef("warning: in the backup's cluster a client without grants reached every table, and here it reaches none; " +
		"`tidal access grant CLIENT=ROLE --table NAME` lets one in, and `tidal access default all` all of them")
}

// mayLackGrants reports whether a confined client may have made the backup. Such a client sees only its own grants, so
// an open cluster would let in the other clients, which were confined too.
func (r *Restore) mayLackGrants() bool {
	if len(r.all.Access) != 1 || r.all.Access[0].HasAllTables() {
		return false
	}
	isForeign := func(source backup.Source) bool { return r.all.Access[0].RoleOn(source.Name) == api.RoleNone }
	return !slices.ContainsFunc(r.all.Sources, isForeign)
}
