package await

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

func TestDrainingNodeIsCaughtUpButNotReady(t *testing.T) {
	v := &api.MemberView{Local: &api.LocalStatus{Reasons: []api.Reason{{Code: "draining", Detail: "the node was told to hand over its tables"}}}}
	v.Lease = &api.Lease{}
	if why := LacksReady(v); why != "the node was told to hand over its tables" {
		t.Errorf("to be ready it lacks %q", why)
	}
	if why := NotCaughtUp(v); why != "" {
		t.Errorf("the reason that it has not caught up is %q", why)
	}
}

// TestWaitNamesUnknownNodes: the error lists the awaited nodes that are not members.
func TestWaitNamesUnknownNodes(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := json.NewEncoder(w).Encode(api.Status{ClusterID: api.ClusterID{1}, Node: "a", Members: []api.Member{{Node: "a"}}}); err != nil {
			t.Error(err)
		}
	}))
	defer srv.Close()
	cl, err := client.New(client.Options{Endpoints: []string{srv.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	w := Condition{Client: cl, Name: "ready", Missing: func(*api.MemberView) string { return "" }, Nodes: []string{"x", "a"}}
	if err := w.Check(t.Context()); err == nil || err.Error() != "not ready: node x is not a member" {
		t.Error(err)
	}
}
