package backup

import (
	"context"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/certs/authority"
	"tidal/roll/impact"
)

// useNewestGrants replaces the grants of a backup with those that the authority's directory has recorded since.
func (a *app) useNewestGrants(saved *savedCluster, all *backup.Restoration, dir string) error {
	record, err := authority.RecordedGrants(dir, saved.ClusterID)
	if err != nil {
		return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("nothing was written: read the recorded grants: %w", err)),
			"delete that file to restore the grants of the backup, and then repeat each later `tidal access revoke`")
	}

	savedAt := saved.Created
	if saved.archive != nil {
		savedAt = saved.out.Time
	}
	if !record.Time.After(savedAt) {
		return nil
	}

	a.Notef("using the grants that %s has recorded at %s, which are newer than those of the backup", dir, phrase.TimeText(record.Time))
	saved.access = record.Clients
	all.Access = record.Clients
	all.Defaults.NoAccess = record.NoAccess
	return nil
}

// planAccess decides what clients without grants reach after the restore of a whole cluster, and says so.
//
// A new cluster is closed to them. If it replaces one that was open, it is opened too, because the applications of that
// cluster have no grants. Any other cluster stays closed, so that a restore exposes no table that was protected.
func (a *app) planAccess(ctx context.Context, saved *savedCluster, all *backup.Restoration, registry *registryRestore) {
	if len(all.Access) > 0 || all.Defaults.NoAccess {
		impact.WarnOfRestore(ctx, a, registry.cl, all.Access, all.Defaults.NoAccess)
	}
	if !saved.target.isClosed {
		if all.Defaults.NoAccess {
			a.Notef("as in the backup, a client without grants will reach no table")
		}
		return
	}

	hasClients := registry.target.CA != "" // Without TLS, everybody is an admin.
	if all.Defaults.NoAccess || !hasClients {
		return
	}

	isReplacement := saved.target.isEmpty && saved.target.cluster == saved.Cluster
	if isReplacement && !saved.mayLackGrants() {
		all.OpensAccess = true
		a.Notef("as in the backup, a client without grants will reach every table; `tidal access default none` closes new clients out")
		return
	}
	a.Notef("warning: in the backup's cluster a client without grants reached every table, and here it reaches none; " +
		"`tidal access grant CLIENT=ROLE --table NAME` lets one in, and `tidal access default all` all of them")
}

// mayLackGrants reports whether a confined client may have made the backup. Such a client sees only its own grants, so
// an open cluster would let in the other clients, which were confined too.
func (s *savedCluster) mayLackGrants() bool {
	if len(s.access) != 1 || s.access[0].HasAllTables() {
		return false
	}
	isForeign := func(source backup.Source) bool { return s.access[0].RoleOn(source.Name) == api.RoleNone }
	return !slices.ContainsFunc(s.sources, isForeign)
}
