package client_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

func TestPutWithExpiryIsNotSentToANodeThatWouldIgnoreIt(t *testing.T) {
	t.Parallel()
	release020 := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			t.Errorf("the node got %s %s", r.Method, r.URL)
		}
		_, _ = w.Write([]byte(`{"name":"t"}`))
	}))
	defer release020.Close()
	cl, err := client.New(client.Options{Endpoints: []string{release020.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for _, o := range []client.WriteOptions{{TTL: time.Minute}, {Lease: 7}} {
		if _, err = cl.Put(t.Context(), "t", "k", nil, o); api.CodeOf(err) != api.CodeNoHistory {
			t.Errorf("a put with %+v: %v", o, err)
		}
	}
}
