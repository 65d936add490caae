package client_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// fakeCluster is a cluster of five nodes, as a source of overviews. An address is the id of its node.
type fakeCluster struct {
	endpoints    []string
	leader       string
	dead         string      // ids of nodes whose process is gone
	frozen       string      // ids of nodes that never respond
	apart        string      // ids of partitioned nodes
	refusal      api.Refusal // listed by its two nodes
	tables       int
	lagDecided   time.Time
	ownerElected time.Time
	slow         time.Duration // added to the time of a status
}

var errRefused = errors.New("connection refused")

func (t *fakeCluster) Endpoints() []string { return t.endpoints }

func (t *fakeCluster) answers(ctx context.Context, node string) error {
	switch {
	case strings.Contains(t.frozen, node):
		<-ctx.Done()
		return ctx.Err()
	case strings.Contains(t.dead, node):
		return &client.UnreachableError{Causes: []*client.EndpointError{{Endpoint: node, Err: errRefused}}}
	}
	<-time.After(time.Millisecond) // virtual time
	return nil
}

func incarnation(node string) api.Incarnation { return api.Incarnation{Node: node, Start: 1} }

func (t *fakeCluster) Window(ctx context.Context, endpoint string, q api.TableQuery) (api.Status, error) {
	if err := t.answers(ctx, endpoint); err != nil {
		return api.Status{}, err
	}
	select {
	case <-time.After(t.slow):
	case <-ctx.Done():
		return api.Status{}, ctx.Err()
	}
	s := api.Status{Cluster: "prod", ClusterID: api.ClusterID{1}, Node: endpoint, Time: time.Now(), MetaLeader: t.leader, Window: &api.Window{Matched: t.tables}}
	if endpoint == t.refusal.Node || endpoint == t.refusal.By {
		s.Refusals = []api.Refusal{t.refusal}
		s.Refusals[0].Last = s.Time
	}
	s.Window.LagUndecided = s.Time.Before(t.lagDecided)
	if s.Time.Before(t.ownerElected) {
		s.Window.States = map[api.TableState]int{api.TableNoOwner: 1}
	}
	gone := t.dead + t.frozen + t.apart
	if strings.Contains(t.apart, endpoint) {
		s.MetaLeader, gone = "", "abcde"
	}
	for node := range strings.SplitSeq("abcde", "") {
		m := api.Member{Node: node, Voter: true, Live: true, Lease: &api.Lease{Node: node, Address: node, Incarnation: incarnation(node)}}
		silent := int64(10)
		if strings.Contains(gone, node) {
			silent = 20_000
		}
		if node != endpoint {
			m.Silent = &silent
		}
		s.Members = append(s.Members, m)
	}
	for i := q.Offset; i < min(t.tables, q.Offset+q.Limit); i++ {
		s.Tables = append(s.Tables, api.Table{ID: api.TableID(i + 1)})
	}
	return s, nil
}

func (t *fakeCluster) Brief(ctx context.Context, endpoint string) (api.LocalStatus, error) {
	if err := t.answers(ctx, endpoint); err != nil {
		return api.LocalStatus{}, err
	}
	return api.LocalStatus{Node: endpoint, Incarnation: incarnation(endpoint), Ready: !strings.Contains(t.apart, endpoint)}, nil
}

// Look promptly uses a node with a quorum, in any endpoint order, and reports each node's state.
func TestLookPrefersNodeWithQuorum(t *testing.T) {
	for name, c := range map[string]struct {
		fakeCluster fakeCluster
		by          string        // node whose status it is
		states      string        // of a to e
		within      time.Duration // time limit
	}{
		"all are well": {
			fakeCluster{endpoints: []string{"a", "b", "c"}, leader: "d"}, "d", "serving serving serving serving serving", 5 * time.Millisecond,
		},
		"two frozen ones come first": {
			fakeCluster{endpoints: []string{"a", "b", "c"}, leader: "c", frozen: "ab"}, "c", "down down serving serving serving", 1100 * time.Millisecond,
		},
		"one that is cut off comes first, and is the only endpoint": {
			fakeCluster{endpoints: []string{"e"}, leader: "b", apart: "e"}, "b", "serving serving serving serving stale", 10 * time.Millisecond,
		},
		"the only endpoint is overloaded": {
			fakeCluster{endpoints: []string{"a"}, leader: "a", slow: 5 * time.Second}, "a", "serving serving serving serving serving", 6 * time.Second,
		},
		"a majority is frozen": {
			fakeCluster{endpoints: []string{"d"}, frozen: "abc"}, "d", "down down down serving serving", 2200 * time.Millisecond,
		},
		"a majority is dead": {
			fakeCluster{endpoints: []string{"a", "b", "c", "d"}, dead: "abc"}, "d", "down down down serving serving", 10 * time.Millisecond,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begun := time.Now()
				o, err := client.Look(t.Context(), &c.fakeCluster, api.TableQuery{})
				if err != nil {
					t.Fatal(err)
				}
				var states []string
				for _, m := range o.Members {
					states = append(states, string(m.State))
				}
				if got := strings.Join(states, " "); o.Status.Node != c.by || got != c.states {
					t.Errorf("%s says %s; want %s to say %s", o.Status.Node, got, c.by, c.states)
				}
				if took := time.Since(begun); took > c.within {
					t.Errorf("it took %v, want at most %v", took, c.within)
				}
			})
		})
	}
}

// The overview lists the endpoint's refusal once, whichever member refuses it.
func TestLookListsRefusedNodeOnce(t *testing.T) {
	for _, by := range []string{"a", "b", "c"} {
		synctest.Test(t, func(t *testing.T) {
			refusal := api.Refusal{Node: "e", Incarnation: incarnation("e"), By: by, Reason: "it is a copy"}
			o, err := client.Look(t.Context(), &fakeCluster{endpoints: []string{"e"}, leader: "b", refusal: refusal}, api.TableQuery{})
			if err != nil {
				t.Fatal(err)
			}
			same := func(a, b api.Refusal) bool { a.Last = b.Last; return a == b }
			if o.Status.Node != "b" || !slices.EqualFunc(o.Status.Refusals, []api.Refusal{refusal}, same) || !api.Degraded(o.Findings()) {
				t.Errorf("refused by %s: the status of %s lists %+v", by, o.Status.Node, o.Status.Refusals)
			}
		})
	}
}

// Each endpoint is named with the reason why it gave no answer.
func TestLookNamesWhyEachEndpointFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := client.Look(t.Context(), &fakeCluster{endpoints: []string{"a", "b"}, dead: "ab"}, api.TableQuery{})
		if !errors.Is(err, client.ErrUnreachable) || !strings.Contains(err.Error(), "a: connection refused; b: connection refused") {
			t.Errorf("%v", err)
		}
	})
}

func TestLookFetchesTablesBeyondFirstWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		src := &fakeCluster{endpoints: []string{"a"}, leader: "a", tables: 2*api.MaxWindow + 7}
		for _, limit := range []int{0, 5, api.MaxWindow + 1, 1 << 30} {
			o, err := client.Look(t.Context(), src, api.TableQuery{Limit: limit})
			if err != nil {
				t.Fatal(err)
			}
			want := min(limit, src.tables)
			ids := map[api.TableID]bool{}
			for _, x := range o.Status.Tables {
				ids[x.ID] = true
			}
			if len(o.Status.Tables) != want || len(ids) != want {
				t.Errorf("limit %d: %d tables, %d of them different; want %d", limit, len(o.Status.Tables), len(ids), want)
			}
		}
	})
}

func TestLookWaitsUntilALagIsDecided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{endpoints: []string{"a"}, leader: "a", lagDecided: time.Now().Add(1500 * time.Millisecond)}
		if o, err := client.Look(t.Context(), c, api.TableQuery{Limit: 1}); err != nil || o.Status.Window.LagUndecided {
			t.Errorf("%+v, %v", o, err)
		}
	})
}

func TestLookWaitsForTheOwnerOfANewTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{endpoints: []string{"a"}, leader: "a", ownerElected: time.Now().Add(time.Second)}
		if o, err := client.Look(t.Context(), c, api.TableQuery{Limit: 1}); err != nil || len(o.Status.Window.States) > 0 {
			t.Errorf("%+v, %v", o, err)
		}
	})
}

func TestLookSkipsTheTablesBeforeTheOffset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const offset = 3
		for _, tables := range []int{10, api.MaxWindow + 10} {
			src := &fakeCluster{endpoints: []string{"a"}, leader: "a", tables: tables}
			o, err := client.Look(t.Context(), src, api.TableQuery{Offset: offset, Limit: tables})
			if err != nil {
				t.Fatal(err)
			}
			if got := len(o.Status.Tables); got != tables-offset {
				t.Errorf("got %d of %d tables, want all but the first %d", got, tables, offset)
			}
		}
	})
}
