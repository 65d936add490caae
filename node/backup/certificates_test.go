package backup_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/node/backup"
)

// newTargetOfRevocations returns a cluster of one member, which trusts the root "own".
func newTargetOfRevocations(t *testing.T) *cluster {
	t.Helper()
	c := newTarget(t, 5)
	own := &api.Certificates{Roots: []api.Root{{Fingerprint: "own"}}}
	member := api.Member{Node: "a", Live: true, Lease: &api.Lease{Address: "http://a"}}
	c.routes["/cluster/status"] = answerWith(api.Status{Members: []api.Member{member}})
	c.routes["/v1/nodes"] = answerWith(api.NodeList{Nodes: []api.Node{{Certificates: own}}})
	c.routes["/v1/certs/registry"] = answerWith(api.Registry{})
	c.routes["/v1/certs/revoked"] = answerWith(api.RevocationList{})
	return c
}

func TestKeysAreNotRestoredUnderAnotherAuthority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTargetOfRevocations(t)
		saved := backup.Certificates{Roots: []string{"other"}, Enrolled: []api.Enrolment{{Identity: "admin"}}}

		if err := saved.Restore(t.Context(), c.client()); !errors.Is(err, backup.ErrOtherAuthority) {
			t.Errorf("got %v", err)
		}
		c.wantNoWrite("/")
	})
}

func TestRestoreOfKeysFailsIfARevocationIsNotTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTargetOfRevocations(t)
		c.routes["/v1/certs/past"] = refuseWith(api.CodeForbidden)
		saved := backup.Certificates{Revoked: []api.Revocation{{Key: "stolen"}}}

		if err := saved.Restore(t.Context(), c.client()); api.CodeOf(err) != api.CodeForbidden {
			t.Errorf("got %v", err)
		}
	})
}
