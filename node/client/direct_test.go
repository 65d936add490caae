package client_test

import (
	"net/http"
	"sync/atomic"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

// Requests go to the owner once it is known, and elsewhere after it has failed.
func TestRequestsGoToKnownOwnerUntilItFails(t *testing.T) {
	var owner atomic.Value
	owner.Store("b")
	start := func(name string) *node {
		return newNode(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
			id, _ := owner.Load().(string)
			w.Header().Set(api.HeaderNode, name)
			w.Header().Set(api.HeaderOwner, id)
			written(w)
		})
	}
	a, b := start("a"), start("b")
	c := (*network)(nil).client(t, client.Options{Endpoints: []string{a.URL, b.URL}, Once: true, Direct: true})
	failures := func() (n int) {
		for range 10 {
			if _, err := c.Put(t.Context(), "t", "k", nil, client.WriteOptions{}); err != nil {
				n++
			}
		}
		return n
	}
	if n := failures(); n > 0 || len(a.asked()) > 1 {
		t.Errorf("%d requests failed, and %d went to a node that is not the owner", n, len(a.asked()))
	}
	b.Close()
	owner.Store("a")
	if n := failures(); n > 2 {
		t.Errorf("%d requests went to the failed owner", n)
	}
}
