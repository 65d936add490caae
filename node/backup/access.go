package backup

import (
	"context"
	"fmt"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/progress"
)

// accessLine is a line with the grants of one client.
type accessLine struct {
	Access *api.Access `json:"access,omitempty"`
}

// readAccess returns the grants.
func (c *creation) readAccess(ctx context.Context) (api.AccessList, error) {
	var failed error // stays nil if no node answers, and then no table is read either
	for _, s := range c.view.listerFirst() {
		limited, cancel := progress.WithTimeout(ctx, api.Patience)
		list, err := c.cl.AccessAt(limited, s.address)
		cancel()
		if err == nil {
			return list, nil
		}
		failed = fmt.Errorf("read the grants: %w", err)
	}
	return api.AccessList{}, failed
}

// confinement returns the caller's grants, or nil if it may read all tables.
func confinement(list *api.AccessList) *api.Access {
	for _, a := range list.Clients {
		if a.Client == list.Caller && !a.HasAllTables() {
			return &a
		}
	}
	return nil
}

// checkConfinement refuses a client whose grants do not allow the backup. Nodes do not list the tables that it lacks.
func (c *creation) checkConfinement(own *api.Access) error {
	if own == nil {
		return nil
	}
	hint := "`tidal access grant " + own.Client + "=reader --table '*'` lets it read all tables"
	switch {
	case len(own.Grants) == 0, len(c.view.tables) == 0:
		return &api.Error{Code: api.CodeForbidden, Message: "client " + own.Client + " has no grant on any existing table", Hint: hint}
	case c.demandsAll, c.o.CheckSelection && len(c.o.Tables) == 0:
		hint += ", and --table NAME backs up one of its own"
		return &api.Error{Code: api.CodeForbidden, Message: "client " + own.Client + " may not read all tables", Hint: hint}
	case len(c.o.Tables) == 0:
		c.o.warn("client %s is confined by its grants: the backup has only its tables, and is no backup of the whole cluster", own.Client)
	}
	base, err := c.o.Since.Sources(nil)
	for _, s := range base {
		if _, listed := c.view.tables[s.Name]; !listed && own.RoleOn(s.Name) == api.RoleNone { // it must not count as dropped
			c.view.tables[s.Name] = api.Table{Name: s.Name, ReadOnly: s.ReadOnly, Limits: s.Limits, PreferredZones: s.PreferredZones}
		}
	}
	return err
}

// checkNotConfinedSince fails if the client was confined after it read the grants. The registry and the revisions that it
// has read since then may have only its own entries.
func (c *creation) checkNotConfinedSince(ctx context.Context, before *api.AccessList) error {
	after, err := c.readAccess(ctx)
	if confinement(before) == nil && confinement(&after) != nil {
		return &api.Error{Code: api.CodeForbidden, Message: "client " + after.Caller + " was confined during the backup", Hint: "`tidal access list` shows its grants"}
	}
	return err
}

// access writes the grants. They precede the tables.
func (w *writer) access(list []api.Access) error {
	for i := range list {
		if err := writeLine(w, accessLine{&list[i]}); err != nil {
			return err
		}
		w.contents.Access = append(w.contents.Access, list[i])
	}
	return nil
}

// noteAccess records a line with grants.
func (p *parser) noteAccess(a *api.Access) error {
	switch err := a.Check(); {
	case err != nil:
		return p.damaged("%s", api.AsError(err).Message)
	case p.header.Format < historyFormat || p.last != "":
		return p.damaged("grants do not belong here")
	}
	p.access = append(p.access, *a)
	return nil
}

// RestoredAccess is the result of restoring grants.
type RestoredAccess struct {
	Restored    []string `json:"restored,omitempty"`    // clients that have the grants of the backup
	Kept        []string `json:"kept,omitempty"`        // clients that have other grants in the target, and keep them
	Unconfirmed []string `json:"unconfirmed,omitempty"` // nodes that may not enforce the grants yet
}

// splitAccess separates the caller's own grants, which could lock it out of the tables that it restores.
func splitAccess(ctx context.Context, cl *client.Client, all []api.Access) (others, own []api.Access, _ error) {
	if len(all) == 0 {
		return nil, nil, nil
	}
	list, err := cl.Access(ctx)
	for _, a := range all {
		if a.Client == list.Caller {
			own = append(own, a)
		} else {
			others = append(others, a)
		}
	}
	return others, own, err
}

// restore confines the clients that the target does not confine yet. The grants in the target are newer than a
// backup, which therefore must not undo a revocation.
func (r *RestoredAccess) restore(ctx context.Context, cl *client.Client, list []api.Access) error {
	for _, a := range list {
		switch result, err := cl.PutAccess(ctx, a); {
		case api.CodeOf(err) == api.CodePreconditionFailed:
			r.Kept = append(r.Kept, a.Client)
		case err != nil:
			return fmt.Errorf("the grants of client %s: %w", a.Client, err)
		default:
			r.Restored = append(r.Restored, a.Client)
			r.Unconfirmed = result.Unconfirmed
		}
	}
	return nil
}
