package server

import (
	"slices"
	"strings"

	"tidal/node/api"
)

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
