package store_test

import (
	"net/http"
	"testing"
	"testing/synctest"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/roll/store"
)

// Without this capability, a roll accepts a node that comes back with another binary of the same version.
func TestRollLearnsWhichBinaryANodeRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := http.NewServeMux()
		nodes.Handle("/", threeNodes{})
		nodes.HandleFunc("GET b/v1/node/binary", func(w http.ResponseWriter, _ *http.Request) {
			writeJSON(w, api.Programs{Running: api.Program{SHA256: "running"}, Installed: &api.Program{SHA256: "installed"}})
		})
		cl, err := client.New(client.Options{Endpoints: []string{"http://a"}, Dial: inmemory.Serve(t, nodes).Dial})
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		cluster := &store.Cluster{Client: cl}
		if _, err = cluster.View(t.Context()); err != nil {
			t.Fatal(err)
		}

		running := cluster.Capabilities().Running
		if running == nil {
			t.Fatal("a roll cannot ask for the running binary")
		}
		if sum, err := running(t.Context(), "b"); err != nil || sum != "running" {
			t.Errorf("node b runs %q: %v", sum, err)
		}
	})
}
