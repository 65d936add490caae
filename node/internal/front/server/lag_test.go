package server_test

import (
	"net/http"
	"testing"

	"tidal/node/api"
)

func TestUnknownLagOmitsHeader(t *testing.T) {
	g := newFixture(t)
	g.resp.Lag = api.UnknownLag
	w := g.ask("GET", rowK+"?consistency=local", "")
	if _, told := w.Header()[api.HeaderLag]; w.Code != http.StatusOK || told {
		t.Errorf("%d, %v", w.Code, w.Header())
	}
}
