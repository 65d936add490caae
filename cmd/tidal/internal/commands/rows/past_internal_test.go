package rows

import (
	"fmt"
	"net/http"
	"testing"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
	"tidal/node/client"
)

func TestRowIsPermanentOnlyAtANodeThatShowsLeases(t *testing.T) {
	t.Parallel()
	for code, permanent := range map[api.Code]bool{api.CodeNotFound: false, api.CodeConflict: true, api.CodeCompacted: true} {
		port := inmemory.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(api.KindOf(code).Status)
			fmt.Fprintf(w, `{"code":%q}`, code)
		}))
		cl, err := client.New(client.Options{Endpoints: []string{port.URL()}, Dial: port.Dial, Once: true})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cl.Close)
		if _, err = expiryOf(t.Context(), cl, "t", 0); (err == nil) != permanent {
			t.Errorf("a node that answers %s: %v", code, err)
		}
	}
}
