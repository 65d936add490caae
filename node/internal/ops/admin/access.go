package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
)

// AccessList returns the access of every confined client. Unless local is set, it has all committed changes.
func (ad *Admin) AccessList(ctx context.Context, local bool) ([]api.Access, error) {
	if !local {
		if err := ad.cluster.Metadata.Fresh(ctx); err != nil {
			return nil, err
		}
	}
	stored := ad.cluster.View().Access
	list := make([]api.Access, len(stored))
	for i, a := range stored {
		list[i] = a.Access
	}
	return list, nil
}

// Grant gives a client a role on tables, and so confines it to the tables of its grants.
func (ad *Admin) Grant(ctx context.Context, client string, g api.AccessGrant) (api.AccessResult, error) {
	if err := g.Check(); err != nil {
		return api.AccessResult{}, err
	}
	return ad.changeAccess(ctx, client, func(old *api.Access) (*api.Access, error) {
		if g.Tables[0] == api.AllTables {
			return withAllTables(client, old, g.Role)
		}
		if old != nil && old.HasAllTables() { // as for a client without grants, this one takes all other tables
			old = nil
		}
		next := withoutTables(client, old, g.Tables)
		for _, table := range g.Tables {
			next.Grants = append(next.Grants, api.TableGrant{Table: table, Role: g.Role})
		}
		slices.SortFunc(next.Grants, func(a, b api.TableGrant) int { return strings.Compare(a.Table, b.Table) })
		next.Grants = slices.Compact(next.Grants)
		switch {
		case g.Etcd:
			next.Etcd = g.Tables[0]
		case next.Etcd == "" && slices.Contains(g.Tables, api.DefaultEtcdTable): // its etcd calls went there before
			next.Etcd = api.DefaultEtcdTable
		}
		return next, nil
	})
}

// RevokeGrants takes grants from a client, which stays confined also without any.
func (ad *Admin) RevokeGrants(ctx context.Context, client string, r api.AccessRevocation) (api.AccessResult, error) {
	if err := r.Check(); err != nil {
		return api.AccessResult{}, err
	}
	return ad.changeAccess(ctx, client, func(old *api.Access) (*api.Access, error) {
		switch {
		case r.All, old != nil && old.HasAllTables() && r.Tables[0] == api.AllTables:
			return withoutTables(client, nil, nil), nil
		case old != nil && old.HasAllTables():
			return nil, &api.Error{
				Code: api.CodeConflict, Message: fmt.Sprintf("client %s has one grant for all tables", client),
				Hint: "grant it the tables that it may use, or take all tables from it with `tidal access revoke " + client + " --all`",
			}
		case old == nil && ad.cluster.View().Defaults.NoAccess:
			return nil, apierr.Conflict("client %s has no grants", client)
		case old == nil:
			return nil, &api.Error{
				Code: api.CodeConflict, Message: fmt.Sprintf("client %s has no grants, so it has its certificate's role on every table", client),
				Hint: "grant it the tables that it may use, or take all tables from it with `tidal access revoke " + client + " --all`",
			}
		}
		next := withoutTables(client, old, r.Tables)
		if slices.Contains(r.Tables, next.Etcd) {
			next.Etcd = ""
		}
		return next, nil
	})
}

// ResetAccess forgets a client's grants, so that the cluster's default holds for it.
func (ad *Admin) ResetAccess(ctx context.Context, client string) (api.AccessResult, error) {
	return ad.changeAccess(ctx, client, func(*api.Access) (*api.Access, error) { return nil, nil })
}

// CreateAccess confines a client that is not confined yet, or already in the same way.
func (ad *Admin) CreateAccess(ctx context.Context, a api.Access) (api.AccessResult, error) {
	return ad.changeAccess(ctx, a.Client, func(old *api.Access) (*api.Access, error) {
		if old != nil && !old.Equal(&a) {
			return nil, &api.Error{Code: api.CodePreconditionFailed, Message: "client " + a.Client + " already has other grants"}
		}
		a.Grants = append([]api.TableGrant{}, a.Grants...) // [] and not null in the answer
		return &a, nil
	})
}

// withAllTables returns the access of a client that has a role on every table. It keeps its etcd table.
func withAllTables(client string, old *api.Access, role string) (*api.Access, error) {
	next := &api.Access{Client: client, Grants: []api.TableGrant{{Table: api.AllTables, Role: role}}, Etcd: api.DefaultEtcdTable}
	if old == nil {
		return next, nil
	}
	next.Etcd = cmp.Or(old.Etcd, next.Etcd)
	for _, g := range old.Grants {
		if !old.HasAllTables() && old.RoleOn(g.Table) > next.RoleOn(g.Table) {
			return nil, &api.Error{
				Code: api.CodeConflict, Message: fmt.Sprintf("a grant on all tables replaces the others, so client %s would lose the role %s on table %s", client, g.Role, g.Table),
				Hint: "grant it single tables, or first run `tidal access revoke " + client + " --all`",
			}
		}
	}
	return next, nil
}

// withoutTables returns a copy of a client's access, which may be nil, without the grants on some tables.
func withoutTables(client string, a *api.Access, tables []string) *api.Access {
	next := &api.Access{Client: client, Grants: []api.TableGrant{}}
	if a != nil {
		next.Etcd = a.Etcd
		next.Grants = slices.DeleteFunc(append(next.Grants, a.Grants...), func(g api.TableGrant) bool { return slices.Contains(tables, g.Table) })
	}
	return next
}

// accessPlan returns a client's next access from its current one. nil stands for a client that is not confined.
type accessPlan func(old *api.Access) (*api.Access, error)

// changeAccess commits a change, and asks every member to enforce it, also if nothing had to be changed.
func (ad *Admin) changeAccess(ctx context.Context, client string, plan accessPlan) (api.AccessResult, error) {
	if err := api.CheckClient(client); err != nil {
		return api.AccessResult{}, err
	}
	limited, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	if err := ad.awaitLoop(limited); err != nil {
		return api.AccessResult{}, err
	}
	result, err := ad.commitAccess(limited, client, plan)
	if err == nil {
		result.Unconfirmed = ad.spread(ctx)
	}
	return result, err
}

// commitAccess plans a change on the current access and commits it, again if another change came first.
func (ad *Admin) commitAccess(ctx context.Context, client string, plan accessPlan) (api.AccessResult, error) {
	for {
		if err := ad.cluster.Metadata.Fresh(ctx); err != nil {
			return api.AccessResult{}, err
		}
		v := ad.cluster.View()
		if err := v.Allows(wire.MetaSetAccess); err != nil {
			return api.AccessResult{}, err
		}
		var old *api.Access
		change := wire.AccessChange{Access: api.Access{Client: client}, Delete: true}
		if stored := v.AccessOf(client); stored != nil {
			old = &stored.Access
			change.Before = stored.Version
		}
		next, err := plan(old)
		if err != nil || next.Equal(old) {
			return api.AccessResult{Access: next}, err
		}
		if next != nil {
			change.Access = *next
			change.Delete = false
		}
		err = change.Check()
		if err == nil && change.HasAllTables() {
			err = v.AllowsLevel(wire.Level4)
		}
		if err == nil {
			err = ad.cluster.Metadata.Propose(ctx, &wire.MetaCommand{Kind: wire.MetaSetAccess, Access: change})
		}
		if api.CodeOf(err) != api.CodePreconditionFailed {
			return api.AccessResult{Access: next, Changed: true}, err
		}
	}
}
