package client_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// Such a node would ignore the expiry, and keep the row for ever.
func TestNodeThatIsTooOldGetsNoRequest(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/cluster/status/local" {
			t.Errorf("the node has got %s %s", r.Method, r.URL)
		}
		_ = json.NewEncoder(w).Encode(api.LocalStatus{Node: "a", ClusterID: api.ClusterID{1}, Ready: true, Version: "v0.2.0"})
	}))
	defer node.Close()

	for _, options := range []client.Options{{}, {Choose: true}, {Streams: true}} {
		options.Endpoints = []string{node.URL}
		cl, err := client.New(options)
		if err != nil {
			t.Fatal(err)
		}

		_, err = cl.Put(t.Context(), "t", "k", nil, client.WriteOptions{TTL: time.Minute})
		cl.Close()
		if err == nil || !strings.Contains(err.Error(), "node a runs v0.2.0") {
			t.Errorf("with %+v: %v", options, err)
		}
	}
}

func TestWriteWhoseProbeIsLostWasNotSent(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer node.Close()

	cl, err := client.New(client.Options{Endpoints: []string{node.URL}, Timeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()

	_, err = cl.Put(t.Context(), "t", "k", nil, client.WriteOptions{})
	if err == nil || api.CodeOf(err) == api.CodeOutcomeUnknown {
		t.Errorf("the error is %v", err)
	}
}
