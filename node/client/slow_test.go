package client_test

import (
	"net/http"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

func TestSlowCallNamesTheRefusal(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		srv := w.server(http.HandlerFunc(func(out http.ResponseWriter, _ *http.Request) {
			out.Header().Set("Retry-After", "5") // the notice is due during the first wait
			problem(out, api.CodeDiskFull)
		}))
		t.Cleanup(srv.Close)
		said := ""
		c := w.client(t, client.Options{Endpoints: []string{srv.URL}, Slow: func(reason string) { said = reason }})
		if _, err := c.Status(t.Context()); err == nil || !strings.Contains(said, err.Error()) {
			t.Errorf("%v, after the notice %q", err, said)
		}
	})
}
