package bench

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

// Ctrl-C is the usual end of a run with --verify, so it must not make the last writes fail.
func TestVerifiedWriteOutlastsAnInterrupt(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("ETag", api.ETag(api.Version{Table: 1, Index: 1}))
		_, _ = io.WriteString(w, "{}")
	}))
	defer node.Close()
	cl, err := client.New(client.Options{Endpoints: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	b := newRun(Plan{Verify: true, Tables: 1}, cl)
	b.tables = []string{"bench"}

	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	if err := b.writeNewRow(ctx); err != nil {
		t.Errorf("the interrupt has made the write fail: %v", err)
	}
}
