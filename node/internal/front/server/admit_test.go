package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

// Admit refuses the table "busy".
func (*backend) Admit(h quota.Holder, _ int) error {
	if h.Table == "busy" {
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

func TestStreamSkipsALargeCallWithoutRoomAndServesTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newFixture(t)
		conn, br := g.many(t, nil)()
		s := openStream(t, conn, br)
		g.BoundBodies(api.MaxValue / 2)
		for table, words := range map[string]string{"busy": "overloaded", "t": "too many request bodies"} {
			large := rowReq(api.OpPut)
			large.Table, large.Value = table, make([]byte, api.MaxValue)
			if _, e := s.do(large); e == nil || e.Code != api.CodeTooMany || !strings.Contains(e.Message, words) {
				t.Errorf("table %s: %v, want %q", table, e, words)
			}
			if _, e := s.do(rowReq(api.OpPut)); e != nil {
				t.Errorf("after the call for table %s: %v", table, e)
			}
		}
		synctest.Wait()
		if e := g.events(); len(e) != 4 || e[0].Code != api.CodeTooMany || e[0].Method != http.MethodPut || g.Bodies() != 0 {
			t.Errorf("events %+v; %d bytes are held", e, g.Bodies())
		}
	})
}
