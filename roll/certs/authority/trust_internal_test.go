package authority

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
	"tidal/pki/certrules"
)

// A stolen node can put a record with its own issuer key into the metadata.
func TestDraftContinuesOnlyARecordThatTheDirectorysRootHasSigned(t *testing.T) {
	own := t.TempDir()
	for dir, want := range map[string]int{own: 1, t.TempDir(): 0} {
		if _, err := pki.InitCA(t.Context(), dir, "prod", pki.Scope{}, time.Now()); err != nil {
			t.Fatal(err)
		}
		root, err := pki.OpenRoot(dir, "")
		if err != nil {
			t.Fatal(err)
		}
		signed, err := signTrust(root, &api.Trust{Number: 5, Issuers: [][]byte{root.Certificate().Raw}})
		if err != nil {
			t.Fatal(err)
		}
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(api.Registry{Trust: signed, Issuers: []api.Issuer{{Key: certrules.KeyOf(root.Certificate()), State: api.IssuerActive}}})
		}))
		t.Cleanup(node.Close)
		cl, _ := client.New(client.Options{Endpoints: []string{node.URL}})
		t.Cleanup(cl.Close)
		if d, err := DraftTrust(t.Context(), cl, own); err != nil || len(d.issuers) != want {
			t.Errorf("got %+v, %v; want %d issuers", d, err, want)
		}
	}
}
