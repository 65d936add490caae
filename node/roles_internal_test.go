package node

import (
	"testing"

	"tidal/node/api"
)

// The owner checks the client's role again, and does not rely on the forwarding node.
func TestOwnerChecksRoleOfForwardedRequest(t *testing.T) {
	for _, op := range api.Ops() {
		for _, role := range []api.Role{api.RoleNone, api.RoleReader, api.RoleWriter, api.RoleAdmin} {
			need := api.RoleReader
			if op.Writes() {
				need = api.RoleWriter
			}
			err := checkRole(&api.Request{Op: op, Principal: api.Principal{Name: "x", Role: role}})
			if (err == nil) != (role >= need) || err != nil && api.CodeOf(err) != api.CodeForbidden {
				t.Errorf("%s by a %s: %v", op, role, err)
			}
		}
	}
}
