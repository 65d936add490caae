package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
)

// accessLine is a line with the grants of one client.
type accessLine struct {
	Access *api.Access `json:"access,omitempty"`
}

// readAccess returns the grants. It first asks the node that listed the tables, whose metadata is as new as that list.
func (c *creation) readAccess(ctx context.Context) ([]api.Access, error) {
	sources := c.view.answering()
	if i := slices.IndexFunc(sources, func(s source) bool { return s.node == c.view.status.Node }); i > 0 {
		sources[0], sources[i] = sources[i], sources[0]
	}
	var failed error // stays nil if no node answers, and then no table is read either
	for _, s := range sources {
		limited, cancel := context.WithTimeout(ctx, api.Patience)
		list, err := c.cl.AccessAt(limited, s.address)
		cancel()
		if api.CodeOf(err) == api.CodeNotFound { // a cluster with a node of an older release has no grants
			return nil, nil
		}
		if err == nil {
			if slices.ContainsFunc(list.Clients, func(a api.Access) bool { return a.Client == list.Caller }) {
				c.o.warn("client %s has grants: it reads only their tables", list.Caller)
			}
			return list.Clients, nil
		}
		failed = err
	}
	return nil, failed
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
			r.Restored, r.Unconfirmed = append(r.Restored, a.Client), result.Unconfirmed
		}
	}
	return nil
}

// ErrLevel is wrapped by the error about a cluster whose feature level is too low for history tables and grants.
var ErrLevel = errors.New("history tables and grants need feature level 3")

// checkLevel returns an error if the cluster cannot take history tables and grants.
func checkLevel(ctx context.Context, cl *client.Client) error {
	const needed = 3
	l, err := cl.Level(ctx)
	if err == nil && l.Level < needed {
		return fmt.Errorf("%w, and the cluster is at level %d", ErrLevel, l.Level)
	}
	return err
}
