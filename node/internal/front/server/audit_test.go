package server_test

import (
	"net/http"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/front/server"
)

// audited sends a request with a certificate, and returns what it has added to the audit.
func (g *fixture) audited(certificate, method, target, body string) []server.Audit {
	g.mu.audits = nil
	g.ask(method, target, body, as(certificate))
	return g.mu.audits
}

// requestFor returns a method and a path for one of Server.Lines.
func requestFor(line string) (method, path string) {
	fill := strings.NewReplacer("{table}", "t", "{key}", "private-key", "{node}", "a", "{roll}", "1", "{client}", "app", "{lease}", "1", "{entry}", strings.Repeat("0", 64))
	method, path, _ = strings.Cut(line, " ")
	return method, fill.Replace(path)
}

func TestEveryAdministrativeRouteIsAudited(t *testing.T) {
	g := newFixture(t)
	// These change rows or leases, or are the steps of an enrolment, which has a line of its own.
	data := []string{"/rows", "/txn", "/leases", "/import", "/v1/proxy/", "/v1/certs/enrol"}
	for line, need := range g.Needs() {
		method, path := requestFor(line)
		administrative := need == "admin" || (method != http.MethodGet && method != http.MethodHead)
		for _, part := range data {
			administrative = administrative && (need == "admin" || !strings.Contains(path, part))
		}
		if !administrative {
			continue
		}
		got := g.audited("admin:ann", method, path, "{}")
		if len(got) != 1 || got[0].Client != "ann" || got[0].Address == "" || !strings.HasPrefix(got[0].Request, method+" "+path) {
			t.Errorf("%s is audited as %+v", line, got)
		}
	}
}

func TestEveryRefusalOfRightsIsAuditedWithoutTheKey(t *testing.T) {
	g := newFixture(t)
	for line, need := range g.Needs() {
		certificate, code := "reader:bob", api.CodeForbidden
		switch need {
		case "nothing":
			continue
		case "reader", "a certificate":
			certificate, code = "", api.CodeUnauthorized
		}
		method, path := requestFor(line)
		got := g.audited(certificate, method, path, "")
		if len(got) != 1 || got[0].Code != code || got[0].Request != line || (got[0].Client == "bob") != (code == api.CodeForbidden) {
			t.Errorf("%s is audited as %+v", line, got)
		}
	}
}

func TestAuditShowsSettingsAndResultsButNoSecrets(t *testing.T) {
	g := newFixture(t)
	for _, tt := range []struct {
		method, path, body, want string
		code                     api.Code
	}{
		{"PUT", "/v1/tables/t/limits", `{ "writes_per_second": 5 }`, ` {"writes_per_second":5}`, ""},
		{"PUT", "/v1/tables/t/limits", `{"writes_per_second":-5}`, ` {"writes_per_second":-5}`, api.CodeBadRequest},
		{"PUT", "/v1/node/certs", `{"bundle":"secret"}`, "", ""},
		{"POST", "/v1/rolls", `{"by":"secret"}`, "", ""},
		{"POST", "/v1/rolls/1/end", `{"epoch":1,"status":"paused","why":"secret"}`, " (paused)", ""},
		{"POST", "/v1/node/binary", `{"sha256":""}`, ` {"sha256":""} (check only)`, ""},
	} {
		got := g.audited("admin", tt.method, tt.path, tt.body)
		if len(got) != 1 || got[0].Request != tt.method+" "+tt.path+tt.want || got[0].Code != tt.code {
			t.Errorf("%s %s is audited as %+v", tt.path, tt.body, got)
		}
	}
	if got := g.audited("admin", "PUT", "/v1/tables/t/rows/k", "v"); len(got) != 0 {
		t.Errorf("a put is audited as %+v", got)
	}
}
