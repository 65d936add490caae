package harm_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/internal/harm"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
)

func TestClientWithoutARequestForADayIsNamedOnlyIfItWatches(t *testing.T) {
	longAgo := time.Now().Add(-48 * time.Hour)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var answer any = api.Status{Members: []api.Member{{Node: "a", Address: "http://" + r.Host, Live: true}}}
		if r.URL.Path == "/v1/node/traffic" {
			answer = api.Traffic{Clients: []api.ClientTraffic{
				{Client: "gone", Table: "orders", Last: longAgo},
				{Client: "watcher", Table: "orders", Last: longAgo, Watches: 1},
			}}
		}
		_ = json.NewEncoder(w).Encode(answer) // the warning shows a failure
	}))
	defer node.Close()
	cl, err := client.New(client.Options{Endpoints: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	var said strings.Builder
	harm.WarnOfRefusals(t.Context(), &shell.App{Stderr: &said}, cl, func(api.ClientTraffic) bool { return true })
	if want := "warning: this refuses requests of client watcher on table orders\n"; said.String() != want {
		t.Errorf("got %q, want %q", &said, want)
	}
}
