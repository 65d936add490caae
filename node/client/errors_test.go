package client_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"tidal/node/api"
)

func TestUnknownRequestNamesTheOlderRelease(t *testing.T) {
	for _, test := range []struct {
		code         api.Code
		detail, want string
	}{
		{api.CodeNotFound, "there is nothing at this path", "this node runs an older release"},
		{api.CodeMethodNotAllowed, "PUT is not possible at /v1/tables/{table}/replicas: it takes POST", "this node runs an older release"},
		{api.CodeBadRequest, "node c does not know method 20", "node c runs an older release"},
		{api.CodeNotFound, "there is no binary 0123 beside tidal", "there is no binary"},
	} {
		s := newNode(t, func(_ int, w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(api.KindOf(test.code).Status)
			_, _ = fmt.Fprintf(w, `{"code":%q,"detail":%q}`, test.code, test.detail)
		})
		if _, err := newClient(t, s.URL).Balance(t.Context()); api.CodeOf(err) != test.code || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v, want %q", test.detail, err, test.want)
		}
	}
}
