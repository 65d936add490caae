package store_test

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/store"
)

// threeNodes answers the requests of a roll for the healthy nodes a, b and c, in a synctest bubble.
// Node a is the endpoint, and owns the only table. The fields describe the faults of node b.
type threeNodes struct {
	// refusals has the error for each request whose URL contains the key.
	refusals map[string]api.Code
	// changeReport changes the node's report about itself. It may be nil.
	changeReport func(*api.LocalStatus)
	// changeMember changes what the cluster's status says of the node. It may be nil.
	changeMember func(*api.Member)
}

func (c threeNodes) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	node := r.Host
	for part, code := range c.refusals {
		if node == "b" && strings.Contains(r.URL.String(), part) {
			w.WriteHeader(api.KindOf(code).Status)
			writeJSON(w, api.Problem{Code: code, Detail: "no answer to " + part})
			return
		}
	}
	if r.URL.Path == "/cluster/status" {
		status := statusOfThreeNodes()
		if c.changeMember != nil {
			c.changeMember(&status.Members[1])
		}
		writeJSON(w, status)
		return
	}

	report := api.LocalStatus{
		Node:        node,
		Incarnation: api.Incarnation{Node: node, Start: 1, Suffix: 1},
		Ready:       true,
		Tables:      []api.LocalTable{{Name: "t", ID: 1, Owns: node == "a"}},
		Links:       &api.Links{Reached: []string{"a", "b", "c"}},
	}
	if node == "b" && c.changeReport != nil {
		c.changeReport(&report)
	}
	writeJSON(w, report)
}

func writeJSON[T any](w http.ResponseWriter, answer T) {
	if err := json.NewEncoder(w).Encode(answer); err != nil {
		panic(http.ErrAbortHandler)
	}
}

func statusOfThreeNodes() api.Status {
	status := api.Status{MetaLeader: "a", Tables: []api.Table{{Name: "t", ID: 1, Owner: "a"}}}
	for _, node := range []string{"a", "b", "c"} {
		lease := &api.Lease{Incarnation: api.Incarnation{Node: node, Start: 1, Suffix: 1}, Address: "http://" + node}
		status.Members = append(status.Members, api.Member{Node: node, Voter: true, Live: true, Lease: lease, Silent: new(int64(0))})
		status.Tables[0].Replicas = append(status.Tables[0].Replicas, api.Replica{Node: node, Voter: true})
	}
	return status
}

// serve returns the cluster as a roll sees it, and its first view.
func (c threeNodes) serve(t *testing.T) (*store.Cluster, *clusterview.View) {
	t.Helper()
	cl, err := client.New(client.Options{Endpoints: []string{"http://a"}, Dial: inmemory.Serve(t, c).Dial})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)

	cluster := &store.Cluster{Client: cl}
	view, err := cluster.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return cluster, view
}

// wantNodeBToCount asks the checks whether node c may stop. They must allow that exactly if node b
// counts, because every quorum then needs it.
func (c threeNodes) wantNodeBToCount(t *testing.T, counts bool) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		_, view := c.serve(t)
		blocked := checks.Blocked(checks.BeforeStop(view, checks.Question{Nodes: []string{"c"}, MaxUnavailable: 2}))
		if mayStop := len(blocked) == 0; mayStop != counts {
			t.Errorf("node c may stop: %t; these checks block: %+v", mayStop, blocked)
		}
	})
}

// A node may answer the operator, and still be unable to reach the only peer that would be left.
func TestNodeWhoseLinksAreUnknownDoesNotCountTowardsAQuorum(t *testing.T) {
	const links = "links=true"
	for name, tc := range map[string]struct {
		refusals map[string]api.Code
		counts   bool
	}{
		"it reports its links":            {nil, true},
		"the request for its links fails": {map[string]api.Code{links: api.CodeInternal}, false},
	} {
		t.Run(name, func(t *testing.T) {
			threeNodes{refusals: tc.refusals}.wantNodeBToCount(t, tc.counts)
		})
	}
}

func TestNodeWhoseOwnReportIsInDoubtDoesNotCountTowardsAQuorum(t *testing.T) {
	for name, changeReport := range map[string]func(*api.LocalStatus){
		"another process answers": func(s *api.LocalStatus) { s.Incarnation.Start++ },
		"its disk stalls":         func(s *api.LocalStatus) { s.Reasons = []api.Reason{{Code: "stalled"}} },
		"its replica differs":     func(s *api.LocalStatus) { s.Reasons = []api.Reason{{Code: "replica-differs", Table: "t"}} },
		"its replica is another":  func(s *api.LocalStatus) { s.Tables[0].Replica = "after the loss of its disk" },
	} {
		t.Run(name, func(t *testing.T) {
			threeNodes{changeReport: changeReport}.wantNodeBToCount(t, false)
		})
	}
}

func TestPeerThatCannotBeAskedMayStillRouteToADrainedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, _ := threeNodes{refusals: map[string]api.Code{"/cluster/status": api.CodeInternal}}.serve(t)

		peers, err := cluster.Routes(t.Context(), "c")
		if err != nil || !slices.Equal(peers, []string{"b"}) {
			t.Errorf("requests are routed there by %v: %v", peers, err)
		}
	})
}

func TestStagingFailsIfOneNodeRefusesTheBinary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, view := threeNodes{refusals: map[string]api.Code{"/v1/node/binary": api.CodeCheckFailed}}.serve(t)

		var staged []string
		err := cluster.Stage(t.Context(), view.IDs(), "new", nil, func(s store.Staged) { staged = append(staged, s.Node) })
		if err == nil || !strings.Contains(err.Error(), "node b") || !slices.Equal(staged, []string{"a", "c"}) {
			t.Errorf("the binary is staged on %v, and the error is %v", staged, err)
		}
	})
}

func TestViewWithoutProbesApprovesNoStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, _ := threeNodes{}.serve(t)
		view, err := cluster.ViewWithoutLinks(t.Context())
		if err != nil {
			t.Fatal(err)
		}

		results := checks.BeforeStop(view, checks.Question{Nodes: []string{"c"}, MaxUnavailable: 1})
		if !slices.ContainsFunc(results, func(c checks.Check) bool { return c.Name == "links" && c.Level == checks.Block }) {
			t.Errorf("the checks are %+v", results)
		}
	})
}

func TestOnlyARunningNodeThatIsTooOldPreventsAView(t *testing.T) {
	for _, isLive := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			nodes := threeNodes{changeMember: func(m *api.Member) {
				m.Live = isLive
				m.Lease.Version = "v0.7.0"
			}}
			cl, err := client.New(client.Options{Endpoints: []string{"http://a"}, Dial: inmemory.Serve(t, nodes).Dial})
			if err != nil {
				t.Fatal(err)
			}
			defer cl.Close()

			_, err = (&store.Cluster{Client: cl}).View(t.Context())
			if isRefused := api.CodeOf(err) == api.CodeConflict; isRefused != isLive {
				t.Errorf("with a node that is live=%t: %v", isLive, err)
			}
		})
	}
}

// A node of the release before accepts such a binary.
func TestStagingFailsForABinaryThatIsTooOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, view := threeNodes{changeReport: func(report *api.LocalStatus) { report.Version = "v0.7.0" }}.serve(t)

		// The stand-in answers the check of a binary with its report, which also has a version.
		err := cluster.Stage(t.Context(), view.IDs(), "old", nil, func(store.Staged) {})
		if err == nil || !strings.Contains(err.Error(), "the binary is v0.7.0") {
			t.Errorf("the error is %v", err)
		}
	})
}
