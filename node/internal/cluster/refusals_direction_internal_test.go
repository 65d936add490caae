package cluster

import (
	"slices"
	"testing"

	"tidal/node/api"
)

// refusingPeers are peers whose handshakes fail.
type refusingPeers struct {
	*peers

	why map[string]*api.Error
}

func (p refusingPeers) Refusal(node string) *api.Error { return p.why[node] }

func TestRefusalsNameTheSideThatRefuses(t *testing.T) {
	c := idleCluster(newMetaFixture(t).state.View())
	c.Gate.o.Net = refusingPeers{&peers{}, map[string]*api.Error{
		"b": {Code: api.CodeUnauthorized, Message: "expired"},
		"c": {Code: api.CodeForbidden, Message: "revoked"},
	}}
	want := []string{"node c refuses this node: revoked", "this node refuses the certificate of b: expired"}
	if got := c.Gate.RefusedBy(); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
