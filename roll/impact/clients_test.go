package impact_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/phrase/phrasetest"
	"tidal/roll/impact"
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
	impact.WarnOfRefusals(t.Context(), phrasetest.Notes{To: &said}, cl, func(api.ClientTraffic) bool { return true })
	if want := "warning: this refuses requests of client watcher on table orders\n"; said.String() != want {
		t.Errorf("got %q, want %q", &said, want)
	}
}
