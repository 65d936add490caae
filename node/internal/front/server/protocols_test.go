package server_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// httpText returns a stream's request as HTTP.
func httpText(q *wire.ClientRequest) string {
	method := map[api.Op]string{api.OpGet: "GET", api.OpPut: "PUT", api.OpDelete: "DELETE", api.OpBatch: "POST"}[q.Op]
	target := "/v1/tables/" + url.PathEscape(q.Table) + "/rows"
	if q.Op != api.OpBatch {
		target += "/" + url.PathEscape(q.Key)
	}
	if q.Local {
		target += "?consistency=local"
	}
	var text strings.Builder
	fmt.Fprintf(&text, "%s %s HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n", method, target, len(q.Value))
	for _, v := range q.IfMatch {
		text.WriteString("If-Match: " + api.ETag(v) + "\r\n")
	}
	if q.IfExists {
		text.WriteString("If-Match: *\r\n")
	}
	if q.IfNoneMatch {
		text.WriteString("If-None-Match: *\r\n")
	}
	if q.Idem != "" {
		fmt.Fprintf(&text, "%s: %s\r\n%s: %s\r\n", api.HeaderIdempotency, q.Idem, api.HeaderPosition, q.Born)
	}
	return text.String() + "\r\n" + string(q.Value)
}

func codeOverHTTP(t *testing.T, conn net.Conn, r *bufio.Reader, text string) api.Code {
	t.Helper()
	go func() { _, _ = io.WriteString(conn, text) }()
	resp, err := http.ReadResponse(r, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var p api.Problem
	_ = json.NewDecoder(resp.Body).Decode(&p) // a success has no problem
	return p.Code
}

func TestBadRowRequestsGetTheSameCodeOnEveryProtocol(t *testing.T) {
	const line = `{"key":"k","value":"v"}` + "\n"
	tag := []api.Version{{Table: 2, Index: 1}}
	for name, c := range map[string]struct {
		req  api.Request
		idem string
		role api.Role
		want api.Code
	}{
		"an empty key":                {api.Request{Op: api.OpGet, Table: "t"}, "", api.RoleReader, api.CodeBadRequest},
		"a key that is not UTF-8":     {api.Request{Op: api.OpPut, Table: "t", Key: "\xff"}, "", api.RoleWriter, api.CodeBadRequest},
		"a bad table name":            {api.Request{Op: api.OpDelete, Table: "T", Key: "k"}, "", api.RoleWriter, api.CodeBadRequest},
		"a read with a condition":     {api.Request{Op: api.OpGet, Table: "t", Key: "k", IfMatch: tag}, "", api.RoleReader, api.CodeBadRequest},
		"a local write":               {api.Request{Op: api.OpPut, Table: "t", Key: "k", Local: true}, "", api.RoleWriter, api.CodeBadRequest},
		"a version and absence":       {api.Request{Op: api.OpPut, Table: "t", Key: "k", IfMatch: tag, IfNoneMatch: true}, "", api.RoleWriter, api.CodeBadRequest},
		"a version and any version":   {api.Request{Op: api.OpDelete, Table: "t", Key: "k", IfMatch: tag, IfExists: true}, "", api.RoleWriter, api.CodeBadRequest},
		"a batch with a version":      {api.Request{Op: api.OpBatch, Table: "t", Value: []byte(line), IfMatch: tag}, "", api.RoleWriter, api.CodeBadRequest},
		"a batch with absence":        {api.Request{Op: api.OpBatch, Table: "t", Value: []byte(line), IfNoneMatch: true}, "", api.RoleWriter, api.CodeBadRequest},
		"a batch with a broken line":  {api.Request{Op: api.OpBatch, Table: "t", Value: []byte("{")}, "", api.RoleWriter, api.CodeBadRequest},
		"a put by a reader":           {api.Request{Op: api.OpPut, Table: "t", Key: "k"}, "", api.RoleReader, api.CodeForbidden},
		"a broken batch by a reader":  {api.Request{Op: api.OpBatch, Table: "t", Value: []byte("{")}, "", api.RoleReader, api.CodeForbidden},
		"a key of an unknown table":   {api.Request{Op: api.OpPut, Table: "u", Key: "k"}, "once", api.RoleWriter, api.CodeTableNotFound},
		"a position of another table": {api.Request{Op: api.OpPut, Table: "t", Key: "k", Born: api.Position{Table: 1, Index: 1}}, "once", api.RoleWriter, api.CodeTableNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newFixture(t)
				g.role = c.role
				dial := g.many(t, nil)
				q := wire.ClientRequest{Request: c.req, Idem: c.idem}
				got := map[string]api.Code{}

				conn, r := dial()
				got["net/http"] = codeOverHTTP(t, conn, r, httpText(&q))
				conn, r = dial()
				lanes := func() int { synctest.Wait(); return g.Lanes() }
				before := lanes()
				codeOverHTTP(t, conn, r, getRow)
				if lanes() != before+1 {
					t.Fatal("the connection is no lane")
				}
				g.req = nil
				got["lane"] = codeOverHTTP(t, conn, r, httpText(&q))
				conn, r = dial()
				if _, e := openStream(t, conn, r).do(q); e != nil {
					got["stream"] = e.Code
				}

				for _, protocol := range []string{"net/http", "lane", "stream"} {
					if got[protocol] != c.want {
						t.Errorf("%s: got %q, want %q", protocol, got[protocol], c.want)
					}
				}
				if g.req != nil {
					t.Errorf("the request was routed: %+v", g.req)
				}
			})
		})
	}
}
