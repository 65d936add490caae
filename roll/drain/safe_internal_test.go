package drain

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
	"tidal/roll/clusterview"
)

// drainedCluster returns the claim on node a of three nodes without tables.
func drainedCluster(t *testing.T, metaLeader string, owned int) *Drain {
	t.Helper()
	status := api.Status{MetaLeader: metaLeader}
	report := api.NodeReport{Node: "a", Incarnation: api.Incarnation{Node: "a", Start: 1}, Draining: true, Owned: owned, Claim: &api.Claim{By: "ann", Epoch: 1}}
	links := &api.Links{Reached: []string{"a", "b", "c"}}
	var servers []*httptest.Server
	for _, id := range []string{"a", "b", "c"} {
		incarnation := api.Incarnation{Node: id, Start: 1}
		answers := map[string]any{
			"/cluster/status":       &status,
			"/cluster/status/local": api.LocalStatus{Node: id, Incarnation: incarnation, Phase: "serving", Ready: true, Links: links},
			"/v1/nodes/a/drain":     report,
		}
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = json.NewEncoder(w).Encode(answers[r.URL.Path]) // admit reports a failure
		}))
		address := "http://" + server.Listener.Addr().String()
		lease := &api.Lease{Incarnation: incarnation, Address: address, Draining: id == "a"}
		status.Members = append(status.Members, api.Member{Node: id, Address: address, Voter: true, Live: true, Lease: lease})
		servers = append(servers, server)
	}
	for _, server := range servers {
		server.Start()
		t.Cleanup(server.Close)
	}
	cl, err := client.New(client.Options{Endpoints: []string{servers[0].URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return &Drain{Client: cl, Node: "a", Order: api.NodeOrder{By: "ann", Epoch: 1}, Report: report, Notes: &phrasetest.Notes{}}
}

func TestSafeDrainWaitsUntilTheNodeLeadsNoGroup(t *testing.T) {
	for _, tc := range []struct {
		metaLeader string
		owned      int
		waitsFor   string
	}{
		{"a", 0, "node a hands over its tables"},
		{"b", 1, "node a hands over its tables"},
		{"b", 0, ""},
	} {
		if got, err := drainedCluster(t, tc.metaLeader, tc.owned).admit(t.Context()); got != tc.waitsFor || err != nil {
			t.Errorf("%+v: the drain waits for %q (%v)", tc, got, err)
		}
	}
}

func TestSafeDrainDoesNotTrustTheFirstProbeAfterABrokenLink(t *testing.T) {
	d := drainedCluster(t, "b", 0)
	d.Order.Epoch = 0
	d.probation.Observe(true, time.Now())
	waitsFor, err := d.admit(t.Context())
	if err != nil || !strings.Contains(waitsFor, "was broken a moment ago") || d.Order.Epoch != 0 {
		t.Errorf("the drain waits for %q with the claim %d (%v)", waitsFor, d.Order.Epoch, err)
	}
}

func TestSlowHandOverNamesTheNodesThatHaveYetToTakeATable(t *testing.T) {
	v := &clusterview.View{Tables: []clusterview.Table{{Owner: "a", Place: "b"}, {Owner: "a", Place: "b"}, {Owner: "c", Place: "d"}, {Owner: "a", Place: "a"}}}
	if got := describeHandOver(v, "a"); got != "node a hands over its tables, and waits for b to take them" {
		t.Error(got)
	}
}
