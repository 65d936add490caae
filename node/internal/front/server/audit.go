package server

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/pki"
)

// auditedBytes is the most of a path, and of a body, that an audit shows.
const auditedBytes = 300

// Audit is an administrative request, or a request that was refused for lack of rights.
type Audit struct {
	Client  string // "" without a valid certificate
	Role    api.Role
	Address string
	Request string   // what was asked for, without the keys and values of rows and without secrets
	Table   string   // "" unless the request concerns one
	Code    api.Code // "" on success
	Routine bool     // a roll sends it every few seconds, and it changes only the roll's record

	tls *tls.ConnectionState
}

// Serial returns that of the client's certificate, or "".
func (a *Audit) Serial() string {
	if a.tls == nil || len(a.tls.PeerCertificates) == 0 {
		return ""
	}
	return pki.Serial(a.tls.PeerCertificates[0])
}

func lacksRights(code api.Code) bool {
	return code == api.CodeForbidden || code == api.CodeUnauthorized
}

// validTable returns a name from a client, or "" if no table can have it.
func validTable(name string) string {
	if api.CheckTable(name) != nil {
		return ""
	}
	return strings.Clone(name)
}

// audit reports the request if it is administrative, or was refused for lack of rights. A compaction needs only the role
// writer, and is as final as an admin's request.
func (x *exchange) audit() {
	administrative := x.needs == needAdmin || x.route == compactPath
	if x.rt == nil || (!administrative && !lacksRights(x.code)) {
		return
	}
	a := &Audit{Client: x.principal.Name, Role: x.principal.Role, Address: x.r.RemoteAddr, Request: x.method + " " + x.route, Code: x.code, tls: x.r.TLS}
	if x.rt.variable == "table" {
		a.Table = validTable(x.tableParam())
	}
	a.Routine = x.code == "" && (x.route == "/v1/rolls/{roll}/renew" || x.route == "/v1/rolls/{roll}/note")
	if x.status == statusClientLeft {
		a.Code = api.CodeOutcomeUnknown
	}
	if !lacksRights(x.code) {
		a.Request = x.method + " " + clip.Marked(x.r.URL.RequestURI(), auditedBytes) + x.auditedBody() + x.auditedRemark()
	}
	x.s.o.Audit(a)
}

// tableParam returns the table of the path, or "" if its escapes are broken.
func (x *exchange) tableParam() string {
	table, _ := url.PathUnescape(x.param)
	return table
}

// auditedBody returns the request's JSON body after a space, or "". The other bodies of certificates hold private keys or
// are long, and those of rolls have the operator's commands.
func (x *exchange) auditedBody() string {
	ofCertificates := strings.Contains(x.route, "/certs") || strings.Contains(x.route, "/issuer")
	harmless := slices.Contains([]string{"/v1/certs/tokens", "/v1/certs/revoked", "/v1/certs/names"}, x.route)
	var text bytes.Buffer
	if (ofCertificates && !harmless) || strings.HasPrefix(x.route, "/v1/rolls") || json.Compact(&text, x.object) != nil {
		return ""
	}
	return " " + clip.Marked(text.String(), auditedBytes)
}

// auditedRemark returns a remark in parentheses for a request whose route would mislead a reader, or "".
// For example, the check of a binary differs from an upload only in its method.
func (x *exchange) auditedRemark() string {
	switch x.method + " " + x.route {
	case "POST /v1/node/binary":
		return " (check only)"
	case "POST /v1/rolls/{roll}/end":
		var change api.RollChange
		if json.Unmarshal(x.object, &change) == nil && change.Check(api.RollEnd) == nil {
			return fmt.Sprintf(" (%s)", change.Status)
		}
	}
	return ""
}

// AuditRefusal reports an etcd call that has failed, if that is for lack of rights.
func (c *EtcdClient) AuditRefusal(p api.Principal, method, table string, err error) {
	if code := api.CodeOf(err); lacksRights(code) {
		c.s.o.Audit(&Audit{Client: p.Name, Role: p.Role, Address: c.address, Request: method, Table: table, Code: code, tls: c.tls})
	}
}
