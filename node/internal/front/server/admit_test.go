package server_test

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"

	"tidal/node/api"
)

// Admit refuses the table "busy".
func (*backend) Admit(_ api.Op, table string, _ int) error {
	if table == "busy" {
		return &api.Error{Code: api.CodeTooMany, Message: "overloaded"}
	}
	return nil
}

// A refused body is not buffered, and its connection stays open. A client that asks first sends none.
func TestEarlyRefusalBuffersNoBodyAndKeepsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t)
		conn, r := g.serve(t)
		const head = "%s HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n%s\r\n"
		for _, request := range []string{"POST /v1/tables/busy/rows", "PUT /v1/tables/busy/rows/k"} {
			_, _ = fmt.Fprintf(conn, head, request, "")
			_, _ = conn.Write(make([]byte, 900_000))
			held := g.Bodies()
			_, _ = conn.Write(make([]byte, 100_000))
			if status, body := readResponse(t, r); status != http.StatusTooManyRequests || held > 0 {
				t.Errorf("%s: %d %s, with %d bytes buffered", request, status, body, held)
			}
		}
		_, _ = fmt.Fprintf(conn, head, "POST /v1/tables/busy/rows", "Expect: 100-continue\r\n")
		if status, body := readResponse(t, r); status != http.StatusTooManyRequests {
			t.Errorf("with Expect: %d %s", status, body)
		}
	})
}
