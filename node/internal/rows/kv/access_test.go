package kv_test

import (
	"context"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
)

// confinedTo returns a service without a router, in which the client app has the access that a points to.
func confinedTo(a **api.Access) *kv.Service {
	return kv.New(kv.Options{Level: func() uint64 { return 3 }, Access: func(p api.Principal) *api.Access {
		if p.Name != "app" {
			return nil
		}
		return *a
	}})
}

func TestGrantsTakeThePlaceOfTheRoleAtEntryAndOwner(t *testing.T) {
	access := &api.Access{Client: "app", Grants: []api.TableGrant{{Table: "r", Role: "reader"}, {Table: "w", Role: "writer"}}}
	s := confinedTo(&access)
	for _, role := range []api.Role{api.RoleReader, api.RoleWriter, api.RoleAdmin} {
		who := api.Principal{Name: "app", Role: role}
		for table, want := range map[string]api.Role{"r": api.RoleReader, "w": api.RoleWriter, "other": api.RoleNone} {
			for _, need := range []api.Role{api.RoleReader, api.RoleWriter} {
				if err := s.Authorize(who, table, need); (err == nil) != (want >= need) {
					t.Errorf("%s on table %s with a certificate of a %s: %v", need, table, role, err)
				}
			}
		}
		for _, op := range api.Ops() {
			if op == api.OpLoad && role == api.RoleAdmin { // a restore is administration
				continue
			}
			for _, serve := range []func(context.Context, *api.Request) (*api.Response, error){s.Serve, s.Relay} {
				if _, err := serve(t.Context(), &api.Request{Op: op, Table: "other", Principal: who}); api.CodeOf(err) != api.CodeForbidden {
					t.Errorf("a forwarded %s: %v", op, err)
				}
			}
		}
	}
	if err := s.Authorize(api.Principal{Name: "other", Role: api.RoleWriter}, "any", api.RoleWriter); err != nil {
		t.Errorf("a client without grants: %v", err)
	}
}

func TestLongCallsEndWithTheirGrantOrEtcdTable(t *testing.T) {
	var access *api.Access
	s, who := confinedTo(&access), api.Principal{Name: "app", Role: api.RoleWriter}
	open := func(table string) context.Context {
		t.Helper()
		c, err := s.EtcdCaller(who)
		if err != nil || c.Table != table {
			t.Fatalf("the etcd table is %q, want %q: %v", c.Table, table, err)
		}
		ctx, release := s.WhileAllowed(t.Context(), c, api.RoleReader)
		t.Cleanup(release)
		return ctx
	}
	change := func(ctx context.Context, ends bool, etcd string, grants ...api.TableGrant) {
		t.Helper()
		access = &api.Access{Client: "app", Etcd: etcd, Grants: grants}
		s.RecheckAccess()
		if ends != (api.CodeOf(context.Cause(ctx)) == api.CodeForbidden) {
			t.Fatalf("with %+v: %v", access, context.Cause(ctx))
		}
	}
	etcd, kube := api.TableGrant{Table: "etcd", Role: "reader"}, api.TableGrant{Table: "kube", Role: "writer"}
	first := open("etcd")
	change(first, false, "etcd", etcd, kube)
	change(first, true, "kube", etcd, kube)
	change(open("kube"), true, "", etcd)
	if _, err := s.EtcdCaller(who); api.CodeOf(err) != api.CodeForbidden {
		t.Errorf("without an etcd table: %v", err)
	}
	late, release := s.WhileAllowed(t.Context(), kv.Caller{Principal: who, Table: "kube"}, api.RoleReader)
	defer release()
	if late.Err() == nil {
		t.Error("a call that was authorized before the revocation goes on")
	}
}

func TestGrantsAdmitNoClientWithoutARole(t *testing.T) {
	access := &api.Access{Client: "app", Grants: []api.TableGrant{{Table: "t", Role: "writer"}}}
	if err := confinedTo(&access).Authorize(api.Principal{Name: "app"}, "t", api.RoleReader); api.CodeOf(err) != api.CodeForbidden {
		t.Errorf("got %v", err)
	}
}
