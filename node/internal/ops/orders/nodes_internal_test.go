package orders

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// A node checks the role again, and does not rely on the node that passed the order on.
func TestOrdersNeedRoleAdmin(t *testing.T) {
	n := NewNodes(Options{})
	for _, action := range []api.NodeAction{api.NodeDrain, api.NodeUndrain, api.NodeRestart, api.NodeCerts} {
		_, err := n.execute(t.Context(), wire.Order{Action: action, Principal: api.Principal{Name: "x", Role: api.RoleWriter}})
		if api.CodeOf(err) != api.CodeForbidden {
			t.Errorf("%s by a writer: %v", action, err)
		}
	}
}
