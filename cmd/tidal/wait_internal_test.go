package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
)

// startReadyPair starts two ready nodes with a table, of which the owner a has committed 9 entries. It returns node a.
func startReadyPair(t *testing.T, appliedAtB uint64) *fakeNode {
	t.Helper()
	table := api.Table{Name: "orders", ID: 2, Owner: "a", Replicas: []api.Replica{{Node: "a", Voter: true}, {Node: "b", Voter: true}}}
	status := api.Status{Cluster: "prod", ClusterID: api.ClusterID{1}, Node: "a", MetaLeader: "a", Tables: []api.Table{table}}
	replicas := map[string]api.LocalTable{"a": {ID: 2, Owns: true, Commit: 9, Applied: 9}, "b": {ID: 2, Commit: appliedAtB, Applied: appliedAtB}}
	servers := map[string]*httptest.Server{}
	for id, replica := range replicas {
		local := api.LocalStatus{Node: id, Incarnation: api.Incarnation{Node: id, Start: 1}, ClusterID: status.ClusterID, Ready: true, Tables: []api.LocalTable{replica}}
		local.Links = &api.Links{Reached: []string{"a", "b"}}
		servers[id] = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, err := json.Marshal(status)
			if r.URL.Path == "/cluster/status/local" {
				body, err = json.Marshal(local)
			}
			if err != nil {
				t.Error(err)
			}
			_, _ = w.Write(body) // the command may have given up
		}))
		lease := &api.Lease{Node: id, Address: "http://" + servers[id].Listener.Addr().String(), Incarnation: local.Incarnation}
		status.Members = append(status.Members, api.Member{Node: id, Voter: true, Live: true, Lease: lease, Silent: new(int64(0))})
	}
	for _, s := range servers {
		s.Start()
		t.Cleanup(s.Close)
	}
	return &fakeNode{Server: servers["a"]}
}

func TestWaitCaughtUpSeesReplicaThatIsBehindOnAReadyNode(t *testing.T) {
	t.Parallel()
	for line, appliedAtB := range map[string]uint64{"wait caught-up": 9, "wait caught-up --node a": 8, "wait ready": 8} {
		code, _, stderr := startReadyPair(t, appliedAtB).tidal(t, "", strings.Fields(line)...)
		if code != 0 {
			t.Errorf("%s, with %d entries at b: exit code %d: %s", line, appliedAtB, code, stderr)
		}
	}

	// On a busy machine, a short timeout can pass before the command has asked every node once.
	behind := startReadyPair(t, 8)
	for timeout := time.Second; ; timeout *= 2 {
		code, _, stderr := behind.tidal(t, "", "wait", "caught-up", "--timeout", timeout.String())
		namesReplica := strings.Contains(stderr, "node b: its replica of table orders is behind")
		if code != int(fault.NotReady) || (!namesReplica && timeout > 30*time.Second) {
			t.Fatalf("wait caught-up, with a replica that is behind: exit code %d: %s", code, stderr)
		}
		if namesReplica {
			return
		}
	}
}
