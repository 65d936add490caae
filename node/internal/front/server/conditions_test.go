package server_test

import (
	"net/http"
	"strings"
	"testing"
)

func TestConditionsThatARouteWouldIgnoreAreRefused(t *testing.T) {
	for _, c := range []struct{ method, path, header string }{
		{"PUT", rowK, "If-Unmodified-Since: Tue, 12 Jan 2027 14:05:00 GMT"},
		{"DELETE", rowK, "If-Version: 2-12"},
		{"DELETE", "/v1/tables/t", `If-Match: "2-12"`},
		{"PUT", "/v1/tables/t", "If-None-Match: *"},
		{"POST", "/v1/tables/t/compact", `If-Match: "2-12"`},
		{"DELETE", "/v1/tables/t/leases/694d77aa9e38260f", `If-Match: "2-12"`},
	} {
		w := newFixture(t).ask(c.method, c.path, "", header(c.header))
		if w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), "is no condition") {
			t.Errorf("%s %s with %s: %d %s", c.method, c.path, c.header, w.Code, w.Body)
		}
	}

	if w := newFixture(t).ask("DELETE", rowK, `{"if_version":"2-12"}`); w.Code != http.StatusBadRequest {
		t.Errorf("a delete with a condition in its body: %d %s", w.Code, w.Body)
	}
}
