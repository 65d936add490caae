package view

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
)

// clientOfClusterCreatedAt returns the client of a node that reports this initial feature level.
func clientOfClusterCreatedAt(t *testing.T, level uint64) *client.Client {
	t.Helper()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if err := json.NewEncoder(w).Encode(api.ClusterLevel{Initial: level}); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(node.Close)
	cl, err := client.New(client.Options{Endpoints: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

func TestOldBackupsAreNotedUnlessTheClusterIsKnownToBeNewer(t *testing.T) {
	// Nodes of release 0.5.0 or earlier do not report the initial level.
	const notReported = 0
	for level, wantNote := range map[uint64]bool{notReported: true, 2: true, 3: true, 4: false} {
		var out strings.Builder
		cl := clientOfClusterCreatedAt(t, level)
		NoteOldBackups(t.Context(), shell.App{Stderr: &out}, cl, Release030, "read-only tables")
		hasNote := strings.Contains(out.String(), "release 0.3.0")
		if hasNote != wantNote {
			t.Errorf("with the initial level %d, the output is %q; want a note: %t", level, &out, wantNote)
		}
	}
}
