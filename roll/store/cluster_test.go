package store_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/roll/store"
)

// singleNode is a fake cluster of node a. tables and local supply each status and local status.
func singleNode(t *testing.T, tables func() []api.Table, local []api.LocalTable, change ...func(*api.Member)) *store.Cluster {
	t.Helper()
	run, err := api.ParseIncarnation("a.1.00000001")
	if err != nil {
		t.Fatal(err)
	}
	var address string
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var answer any
		switch r.URL.Path {
		case "/cluster/status":
			m := api.Member{Node: "a", Address: address, Voter: true, Live: true, Lease: &api.Lease{Incarnation: run, Address: address}}
			for _, f := range change {
				f(&m)
			}
			answer = api.Status{Members: []api.Member{m}, Tables: tables()}
		case "/cluster/status/local":
			answer = api.LocalStatus{Node: "a", Incarnation: run, Tables: local, Ready: true, Links: &api.Links{}}
		default:
			answer = api.Health{Status: "ok", Node: "a"}
		}
		_ = json.NewEncoder(w).Encode(answer) // the client sees what it gets
	}))
	t.Cleanup(srv.Close)
	address = srv.URL
	cl, err := client.New(client.Options{Endpoints: []string{srv.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return &store.Cluster{Client: cl}
}

// oneTable is table t, with its one replica on node a.
func oneTable(owner string) []api.Table {
	return []api.Table{{Name: "t", ID: 1, Owner: owner, Replicas: []api.Replica{{Node: "a", Voter: true}}}}
}

// A table that changes its owner during View has level replicas. A
// table without an owner has none.
func TestTableChangingOwnerDuringViewHasCaughtUpReplicas(t *testing.T) {
	for _, comes := range []bool{true, false} {
		var looks atomic.Int64
		c := singleNode(t, func() []api.Table {
			if looks.Add(1) > 1 && comes {
				return oneTable("a")
			}
			return oneTable("b")
		}, []api.LocalTable{{Name: "t", ID: 1, Owns: comes, Commit: 7, Applied: 7}})
		v, err := c.View(t.Context())
		if err != nil || len(v.Tables) != 1 || len(v.Tables[0].Replicas) != 1 {
			t.Fatalf("%+v, %v", v, err)
		}
		if got := v.Tables[0]; got.Replicas[0].Level != comes || (comes && got.Owner != "a") {
			t.Errorf("the table moves to a: %t, and the view has %+v", comes, got)
		}
	}
}

func TestViewTimeoutMarksNoNodeSilent(t *testing.T) {
	for _, looks := range []int64{0, 1} {
		ctx, cancel := context.WithCancel(t.Context())
		var asked atomic.Int64
		c := singleNode(t, func() []api.Table {
			if asked.Add(1) > looks {
				cancel()
			}
			return oneTable("b")
		}, []api.LocalTable{{Name: "t", ID: 1}})
		v, err := c.View(ctx)
		switch {
		case looks == 0 && err == nil:
			t.Errorf("without the time to ask any node: %+v", v)
		case looks == 1 && (err != nil || v.Nodes[0].Silent != "" || len(v.Tables) != 1):
			t.Errorf("without the time for a second poll: %+v, %v", v, err)
		}
		cancel()
	}
}

func TestRequestsWorksBeforeFirstView(t *testing.T) {
	c := singleNode(t, func() []api.Table { return nil }, nil)
	if r, err := c.Requests(t.Context(), "a"); err != nil || r.Node != "a" {
		t.Errorf("%+v, %v", r, err)
	}
	if _, err := c.Requests(t.Context(), "z"); err == nil {
		t.Error("a node that is not there counts")
	}
}

// Otherwise the checks would depend on the endpoint, which may be at one end of a broken link.
func TestViewTakesANodesStateFromTheNodeItself(t *testing.T) {
	hearsay := func(m *api.Member) {
		m.Silent = new(int64(900))
		m.DiskFull = true
	}
	v, err := singleNode(t, func() []api.Table { return nil }, nil, hearsay).View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if n := v.Nodes[0]; !n.Ready() || n.CutOff {
		t.Errorf("%+v", n)
	}
}
