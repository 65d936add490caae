package faults_test

import (
	"encoding/json"
	"net/http"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
)

// This test retries writes like a client that lost a response: through another node, with the same
// Idempotency-Key.
func TestKeyedRetryThroughAnotherNodeAppliesOnce(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{})
	c.StartAll(t)
	c.CreateTables(t, 1)
	const row = "/v1/tables/t0/rows/order-17"
	keyed := map[string]string{api.HeaderIdempotency: "order-17-first"}

	first := c.Must(t, 0, http.MethodPut, row, "one", keyed)
	if first.Status/100 != 2 || first.Header.Get("ETag") == "" {
		t.Fatalf("first: %s, ETag %q", first, first.Header.Get("ETag"))
	}
	same := func(i int, when string) {
		t.Helper()
		a := c.Must(t, i, http.MethodPut, row, "one", keyed)
		if a.Status != first.Status || a.Header.Get("ETag") != first.Header.Get("ETag") {
			t.Errorf("%s: %s, ETag %s; the first answer was %s, ETag %s", when, a, a.Header.Get("ETag"), first, first.Header.Get("ETag"))
		}
	}
	same(1, "again, by n2")
	same(2, "again, by n3")

	other := c.Must(t, 1, http.MethodPut, row, "two", keyed)
	var p api.Problem
	if err := json.Unmarshal(other.Body, &p); err != nil || other.Status != http.StatusUnprocessableEntity || p.Code != api.CodeIDReused {
		t.Errorf("the same Idempotency-Key with another body: %s, want 422 %s", other, api.CodeIDReused)
	}

	second := c.Must(t, 2, http.MethodPut, row, "three", nil)
	if second.Status/100 != 2 {
		t.Fatalf("another write: %s", second)
	}
	same(1, "again, after another write")
	for i := range c.Nodes {
		got := c.Must(t, i, http.MethodGet, row, "", nil)
		if string(got.Body) != "three" || got.Header.Get("ETag") != second.Header.Get("ETag") {
			t.Errorf("n%d: %s, ETag %s: want three, ETag %s", i+1, got, got.Header.Get("ETag"), second.Header.Get("ETag"))
		}
	}
}
