package client_test

import (
	"net/http"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

func TestMissingLagHeaderMeansUnknown(t *testing.T) {
	s := newNode(t, func(_ int, w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"2-12"`)
		if r.URL.Path == "/v1/tables/t/rows" {
			_, _ = w.Write([]byte(`{"rows":[]}`))
		}
	})
	c := newClient(t, s.URL)
	row, err := c.Get(t.Context(), "t", "k", client.ReadOptions{Local: true})
	if err != nil || row.Lag != api.UnknownLag {
		t.Errorf("a row: %+v, %v", row, err)
	}
	page, err := c.Page(t.Context(), "t", client.ScanOptions{Local: true})
	if err != nil || page.Lag != api.UnknownLag {
		t.Errorf("a page: %+v, %v", page, err)
	}
	if row, err = c.Get(t.Context(), "t", "k", client.ReadOptions{}); err != nil || row.Lag != 0 {
		t.Errorf("a row from its owner: %+v, %v", row, err)
	}
}
