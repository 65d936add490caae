package client_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// fakeNodes is three nodes, a to c, and the hints that their clients share.
type fakeNodes struct {
	w      *network
	urls   []string
	hints  client.Hints
	writes atomic.Int32
	fault  sync.Map // node to "frozen", "slow", "isolated" or "foreign"
}

func (x *fakeNodes) Load() client.Hints  { return x.hints }
func (x *fakeNodes) Save(h client.Hints) { x.hints = h }

func withFakeNodes(t *testing.T, f func(t *testing.T, x *fakeNodes)) {
	t.Helper()
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		x := &fakeNodes{w: w}
		for _, id := range []string{"a", "b", "c"} {
			srv := w.server(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
				s := api.LocalStatus{Node: id, Incarnation: incarnation(id), ClusterID: api.ClusterID{1}, Ready: true, Members: x.urls}
				if r.Method != http.MethodGet {
					x.writes.Add(1)
				}
				switch fault, _ := x.fault.Load(id); fault {
				case "frozen":
					<-r.Context().Done()
				case "slow":
					<-time.After(2 * time.Second)
				case "isolated":
					s.Ready, s.Reasons = false, []api.Reason{{Code: "isolated"}}
				case "slow and foreign":
					<-time.After(6 * time.Second)
					fallthrough
				case "foreign":
					s.ClusterID = api.ClusterID{2}
				}
				if err := json.NewEncoder(out).Encode(s); err != nil { // also decodes as a cluster status
					t.Log(err)
				}
			}))
			t.Cleanup(srv.Close)
			x.urls = append(x.urls, srv.URL)
		}
		f(t, x)
	})
}

// answers makes a call with a new client of the first endpoints, and checks the responding node and the delay.
func (x *fakeNodes) answers(t *testing.T, endpoints int, node string, after time.Duration) {
	t.Helper()
	began := time.Now()
	s, err := x.w.client(t, client.Options{Endpoints: x.urls[:endpoints], Choose: true, Hints: x}).Status(t.Context())
	if took := time.Since(began); s.Node != node || took != after {
		t.Errorf("%q answers after %v (%v), want %q after %v", s.Node, took, err, node, after)
	}
}

func TestSilentEndpointsAreRemembered(t *testing.T) {
	withFakeNodes(t, func(t *testing.T, x *fakeNodes) {
		t.Helper()
		x.fault.Store("a", "frozen")
		x.fault.Store("b", "frozen")
		x.answers(t, 3, "c", 200*time.Millisecond)
		x.answers(t, 3, "c", 0)
		x.fault.Clear()
		<-time.After(time.Minute)
		x.answers(t, 3, "a", 0)
	})
}

func TestMembersAreRemembered(t *testing.T) {
	withFakeNodes(t, func(t *testing.T, x *fakeNodes) {
		t.Helper()
		x.fault.Store("b", "foreign") // another cluster has taken its address
		x.fault.Store("a", "isolated")
		x.answers(t, 1, "c", 0)
		x.fault.Store("a", "frozen")
		x.answers(t, 1, "c", 200*time.Millisecond)
		x.answers(t, 1, "c", 0)
		x.fault.Store("c", "slow")
		x.answers(t, 1, "c", 4*time.Second)
		x.fault.Store("c", "foreign")
		x.answers(t, 1, "", client.DefaultTimeout)
		x.fault.Store("a", "foreign") // the cluster was made anew
		x.answers(t, 1, "a", 0)
	})
}

func TestHintsDoNotTurnTLSOff(t *testing.T) {
	withFakeNodes(t, func(t *testing.T, x *fakeNodes) {
		t.Helper()
		x.answers(t, 1, "a", 0)
		c := x.w.client(t, client.Options{Endpoints: []string{"https://gone:8433"}, Choose: true, Hints: x})
		if s, err := c.Status(t.Context()); err == nil {
			t.Errorf("node %s was asked in plain text", s.Node)
		}
	})
}

func TestEndpointsOfTwoClustersAreAnError(t *testing.T) {
	withFakeNodes(t, func(t *testing.T, x *fakeNodes) {
		t.Helper()
		x.fault.Store("c", "foreign")
		c := x.w.client(t, client.Options{Endpoints: x.urls, Choose: true})
		_, viewErr := c.Overview(t.Context(), api.TableQuery{})
		_, callErr := c.Status(t.Context())
		for _, err := range []error{viewErr, callErr} {
			if e, ok := errors.AsType[*client.MixedClustersError](err); !ok || e.Clusters[0] == e.Clusters[1] {
				t.Errorf("%v, want the ids of both clusters", err)
			}
		}
	})
}

func TestSlowCallIsAnnounced(t *testing.T) {
	withFakeNodes(t, func(t *testing.T, x *fakeNodes) {
		t.Helper()
		x.fault.Store("a", "frozen")
		began, said := time.Now(), ""
		c := x.w.client(t, client.Options{Endpoints: x.urls[:1], Slow: func(reason string) { said += time.Since(began).String() + " " + reason }})
		if _, err := c.Status(t.Context()); err == nil || !strings.HasPrefix(said, "3s "+x.urls[0]) {
			t.Errorf("%v, after the notice %q", err, said)
		}
	})
}
