package await

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

func TestRemovalWaitsForAMemberThatStillListsTheNode(t *testing.T) {
	const stale = 3
	var asked atomic.Int64
	lagging := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		status := `{"members":[{"node":"a"}]}`
		if asked.Add(1) <= stale {
			status = `{"members":[{"node":"a"},{"node":"b"}]}`
		}
		_, _ = io.WriteString(w, status)
	}))
	defer lagging.Close()
	cl, err := client.New(client.Options{Endpoints: []string{lagging.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	awaitForgotten(t.Context(), cl, []api.Member{{Node: "a", Address: lagging.URL}, {Node: "b", Address: lagging.URL}}, []string{"b"})
	if got := asked.Load(); got != stale+1 {
		t.Errorf("the member was asked %d times, want %d", got, stale+1)
	}
}
