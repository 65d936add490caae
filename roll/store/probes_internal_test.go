package store

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/roll/clusterview"
)

func TestFailedProbeStandsUnlessTwoFurtherOnesPass(t *testing.T) {
	// Each probe of node a is a letter: x fails, and a dot passes.
	for probes, isReached := range map[string]bool{".": true, "x..": true, "x.x": false, "xx": false} {
		var asked atomic.Int64
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			links := &api.Links{Reached: []string{"a", "b"}}
			if strings.HasPrefix(r.Host, "127.") && probes[min(int(asked.Add(1)), len(probes))-1] == 'x' {
				links.Reached = nil
			}
			_ = json.NewEncoder(w).Encode(api.LocalStatus{Links: links}) // the view shows a failure
		}))
		t.Cleanup(node.Close)
		cl, err := client.New(client.Options{Endpoints: []string{node.URL}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cl.Close)

		v := &clusterview.View{Nodes: []clusterview.Node{
			{ID: "a", Incarnation: "a.1", Address: node.URL},
			{ID: "b", Incarnation: "b.1", Address: strings.Replace(node.URL, "127.0.0.1", "localhost", 1)},
		}}
		(&Cluster{Client: cl}).addLinks(t.Context(), v)
		if a := v.Nodes[0]; a.Silent != "" || (len(a.Unreached) == 0) != isReached {
			t.Errorf("after the probes %s, node a is %+v", probes, a)
		}
	}
}
