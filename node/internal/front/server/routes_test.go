package server_test

import (
	"net/http"
	"strings"
	"testing"
)

// TestNearMissesAreNotFound checks that a pattern matches only whole paths.
func TestNearMissesAreNotFound(t *testing.T) {
	for _, path := range []string{
		"/health/", "/healthz", "/v1/tables/t/", "/v1/tables/t/rowsk", "/v1/tables/t/owner/", "/v1/tables/t/u/rows/k",
		"/v1/nodes/b", "/v1/nodes//drain", "/v1/nodes/b/certs", "/v1/nodes/b/drain/c", "/v1/rolls/3/", "/v1/rolls/3/start",
	} {
		if w := newFixture(t).ask(http.MethodPost, path, ""); w.Code != http.StatusNotFound {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}

func TestBodyHintListsFields(t *testing.T) {
	p := problemOf(t, newFixture(t).ask(http.MethodPost, "/v1/cluster/removals", `{"node":"b"}`))
	if !strings.HasSuffix(p.Hint, `fields: "nodes", "dead", "cancel"`) {
		t.Errorf("hint %q", p.Hint)
	}
}
