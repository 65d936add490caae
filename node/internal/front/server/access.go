package server

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/kit/clip"
)

// Access stores the grants of clients. Its errors are *api.Error.
type Access interface {
	AccessList(ctx context.Context, local bool) ([]api.Access, error)
	Grant(ctx context.Context, client string, g api.AccessGrant) (api.AccessResult, error)
	RevokeGrants(ctx context.Context, client string, r api.AccessRevocation) (api.AccessResult, error)
	ResetAccess(ctx context.Context, client string) (api.AccessResult, error)
	CreateAccess(ctx context.Context, a api.Access) (api.AccessResult, error)
}

// maxAccess is the limit of a body with a client's grants.
const maxAccess = 256 << 10

// listAccess answers GET /v1/access.
func (x *exchange) listAccess() error {
	q, err := x.query("consistency")
	if err != nil {
		return err
	}
	var read api.Request
	if err = x.readOptions(&read, q); err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	list, err := x.s.o.Access.AccessList(ctx, read.Local)
	if err != nil {
		return err
	}
	if own := x.s.o.Rows.Confinement(x.principal); own != nil {
		list = []api.Access{*own}
	}
	return x.json(http.StatusOK, api.AccessList{Caller: x.principal.Name, Clients: list, NoAccess: x.s.o.Defaults.Defaults().NoAccess})
}

// grant answers POST /v1/access/{client}/grant.
func (x *exchange) grant() error { return changeAccessBy(x, "the grant", x.s.o.Access.Grant) }

// revokeGrants answers POST /v1/access/{client}/revoke.
func (x *exchange) revokeGrants() error {
	return changeAccessBy(x, "the revocation", x.s.o.Access.RevokeGrants)
}

// putAccess answers PUT /v1/access/{client}.
func (x *exchange) putAccess() error {
	return changeAccessBy(x, "the access", func(ctx context.Context, client string, a api.Access) (api.AccessResult, error) {
		if a.Client != client {
			return api.AccessResult{}, apierr.BadRequest("the body names client %q, and the path client %q", clip.Input(a.Client), clip.Input(client))
		}
		return x.s.o.Access.CreateAccess(ctx, a)
	})
}

// resetAccess answers DELETE /v1/access/{client}.
func (x *exchange) resetAccess() error {
	if _, err := x.query(); err != nil {
		return err
	}
	return x.changeAccess(x.s.o.Access.ResetAccess)
}

// changeAccessBy is changeAccess for a change that takes the JSON body.
func changeAccessBy[T any](x *exchange, what string, change func(context.Context, string, T) (api.AccessResult, error)) error {
	body, err := readJSON[T](x, maxAccess, what)
	if err != nil {
		return err
	}
	return x.changeAccess(func(ctx context.Context, client string) (api.AccessResult, error) { return change(ctx, client, body) })
}

// changeAccess changes the access of the client in the path.
func (x *exchange) changeAccess(change func(ctx context.Context, client string) (api.AccessResult, error)) error {
	return answerChange(x, http.StatusOK, func(ctx context.Context) (api.AccessResult, error) {
		return change(ctx, x.param)
	})
}

// A confined client learns nothing of other clients, and of the tables that it cannot read. Nodes are no secret.

// confined reports whether the client sees only its own rows in lists.
func (x *exchange) confined() bool { return x.s.o.Rows.Confinement(x.principal) != nil }

// visible returns the entries of a list that belong to tables that the client may see.
func visible[T any](x *exchange, list []T, table func(*T) string) []T {
	shown := x.s.o.Rows.Visible(x.principal)
	if shown == nil {
		return list
	}
	return slices.DeleteFunc(list, func(entry T) bool { return !shown(table(&entry)) })
}

func nameOfTable(t *api.Table) string { return t.Name }

// ownEntries returns a list without the entries of other clients, if the client is confined.
func ownEntries[T any](x *exchange, list []T, identity func(*T) string) []T {
	if !x.confined() {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(entry T) bool { return x.isOtherClient(identity(&entry)) })
}

// isOtherClient reports whether the URI of a certificate is that of a client with another name.
func (x *exchange) isOtherClient(identity string) bool {
	return strings.Contains(identity, "/role/") && !strings.HasSuffix(identity, "/"+x.principal.Name)
}

// visibleEvents returns the events that the client may see. It does not change those of list.
func (x *exchange) visibleEvents(list []api.Event) (out []api.Event) {
	shown := x.s.o.Rows.Visible(x.principal)
	if shown == nil {
		return list
	}
	for _, e := range list {
		ofClient := e.Kind == api.EventAdmin || e.Kind == api.EventForbidden || e.Kind == api.EventRefused
		if (ofClient && e.Client != x.principal.Name) || x.isOtherClient(e.From) {
			continue
		}
		if !ofClient && len(e.Tables) > 0 {
			e.Tables = slices.DeleteFunc(slices.Clone(e.Tables), func(table string) bool { return !shown(table) })
			e.Count = len(e.Tables)
			if e.Count == 0 {
				continue
			}
		}
		out = append(out, e)
	}
	return out
}
