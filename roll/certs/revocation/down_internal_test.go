package revocation

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

// A node that is down cannot confirm a revocation. It may be the very node whose key was stolen.
func TestRevokeWaitsOnlyForLiveNodes(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(api.NodeList{Nodes: []api.Node{
			{Member: api.Member{Node: "level", Live: true}, Certificates: &api.Certificates{Revoked: 1}},
			{Member: api.Member{Node: "behind", Live: true}, Certificates: &api.Certificates{}},
			{Member: api.Member{Node: "down"}},
		}})
	}))
	defer srv.Close()
	cl, err := client.New(client.Options{Endpoints: []string{srv.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()

	if behind, err := nodesBehind(t.Context(), cl, 1); err != nil || !slices.Equal(behind, []string{"node behind"}) {
		t.Errorf("the revocation waits for %v: %v", behind, err)
	}
}
