package meta_test

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func TestDelayedGrantDoesNotUndoARevocation(t *testing.T) {
	g := newGroup(t)
	g.form("a")
	granted := api.Access{Client: "app", Etcd: "t", Grants: []api.TableGrant{{Table: "t", Role: "writer"}}}
	grant := wire.MetaCommand{Kind: wire.MetaSetAccess, ID: api.RequestID{1}, Access: wire.AccessChange{Access: granted}}
	revoke := wire.MetaCommand{Kind: wire.MetaSetAccess, ID: api.RequestID{2}, Access: wire.AccessChange{Access: api.Access{Client: "app"}, Before: grant.ID}}
	reset := wire.MetaCommand{Kind: wire.MetaSetAccess, ID: api.RequestID{3}, Access: wire.AccessChange{Access: api.Access{Client: "app"}, Before: revoke.ID, Delete: true}}
	for i, step := range []struct {
		command wire.MetaCommand
		code    api.Code
		want    *api.Access
	}{
		{grant, "", &granted},
		{grant, "", &granted},
		{revoke, "", &revoke.Access.Access},
		{grant, api.CodePreconditionFailed, &revoke.Access.Access},
		{reset, "", nil},
		{reset, "", nil},
	} {
		code := g.apply(step.command).Answer.Code
		g.reload()
		var got *api.Access
		if a := g.s.View().AccessOf("app"); a != nil {
			got = &a.Access
		}
		if code != step.code || !got.Equal(step.want) {
			t.Fatalf("step %d: code %q and %+v, want %q and %+v", i, code, got, step.code, step.want)
		}
	}
}
