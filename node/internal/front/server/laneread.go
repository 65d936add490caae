package server

import (
	"bytes"
	"net/http"
	"net/textproto"
	"net/url"
	"strings"
)

// laneMaxHeaders is the maximum number of headers in a request on a lane.
const laneMaxHeaders = 24

// laneRequest parses a strict subset of HTTP/1.1. A lane reuses it for all requests.
type laneRequest struct {
	*http.Request

	url    url.URL
	values [laneMaxHeaders][1]string // storage for header values
	body   body
	bytes  []byte // storage for the body
}

// body is a fully buffered request body.
type body struct{ bytes.Reader }

// Close implements io.Closer.
func (*body) Close() error { return nil }

// inherit adopts r for its per-connection fields, such as the context and the TLS state.
func (p *laneRequest) inherit(r *http.Request) {
	p.Request = r
	r.Header = make(http.Header, laneMaxHeaders)
	r.URL = &p.url
	r.TransferEncoding = nil
	r.Trailer = nil
}

// headLength returns the length of the request head at the start of b, or -1 if it is incomplete.
func headLength(b []byte) int {
	end := bytes.Index(b, []byte("\r\n\r\n"))
	if end < 0 {
		return -1
	}
	return end + 4
}

// parse reads a complete request head. It reports false unless net/http is certain to read the
// same request.
func (p *laneRequest) parse(head []byte) bool {
	return p.parseLines(head[:len(head)-2]) && p.Host != "" && (p.ContentLength == 0 || p.Method == http.MethodPut)
}

// validPrefix reports whether a lane accepts all complete lines of an unfinished head.
func (p *laneRequest) validPrefix(b []byte) bool {
	end := bytes.LastIndexByte(b, '\n')
	return end < 0 || p.parseLines(b[:end+1])
}

// parseLines reads the request line and the header lines, each of which must end in CRLF.
func (p *laneRequest) parseLines(lines []byte) bool {
	line, rest, _ := strings.Cut(string(lines), "\r\n")
	if !p.requestLine(line) {
		return false
	}
	clear(p.Header)
	p.Host = ""
	p.ContentLength = 0
	for n := 0; rest != ""; n++ {
		line, rest, _ = strings.Cut(rest, "\r\n")
		if n == laneMaxHeaders || !p.header(line, &p.values[n]) {
			return false
		}
	}
	return true
}

// requestLine parses the method and the target.
func (p *laneRequest) requestLine(line string) bool {
	method, line, _ := strings.Cut(line, " ")
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPut, http.MethodDelete:
		p.Method = method
	default:
		return false
	}
	target, ok := strings.CutSuffix(line, " HTTP/1.1")
	if !ok || !isRowTarget(target) {
		return false
	}
	p.RequestURI = target
	if allBytes(target, pathByte) {
		p.url = url.URL{Path: target} // the result that ParseRequestURI would give
		return true
	}
	u, err := url.ParseRequestURI(target)
	if err != nil {
		return false
	}
	p.url = *u
	return true
}

// isRowTarget reports whether a request target has the form of a row's path.
func isRowTarget(target string) bool {
	rest, ok := strings.CutPrefix(target, "/v1/tables/")
	_, rest, more := strings.Cut(rest, "/")
	return ok && more && strings.HasPrefix(rest, "rows/") && allBytes(target, visibleByte)
}

// header parses one header line, and stores its value in value.
func (p *laneRequest) header(line string, value *[1]string) bool {
	name, v, ok := strings.Cut(line, ":")
	v = strings.Trim(v, " \t")
	if !ok || name == "" || !allBytes(name, nameByte) || !allBytes(v, valueByte) {
		return false
	}
	name = textproto.CanonicalMIMEHeaderKey(name)
	switch name {
	case "Host":
		if p.Host != "" || v == "" || !allBytes(v, hostByte) {
			return false
		}
		p.Host = v
		return true
	case "Content-Length":
		n, ok := parseLength(v)
		if !ok {
			return false
		}
		p.ContentLength = n
	case "Connection":
		if !strings.EqualFold(v, "keep-alive") {
			return false
		}
	case "Transfer-Encoding", "Expect", "Upgrade", "Trailer", "Pragma": // net/http interprets these
		return false
	}
	if _, twice := p.Header[name]; twice {
		return false
	}
	value[0] = v
	p.Header[name] = value[:]
	return true
}

// setBody copies b into the request's body.
func (p *laneRequest) setBody(b []byte) {
	p.Body = http.NoBody
	if len(b) > 0 {
		p.bytes = append(p.bytes[:0], b...)
		p.body.Reset(p.bytes)
		p.Body = &p.body
	}
}

// parseLength reads a Content-Length.
func parseLength(v string) (int64, bool) {
	if v == "" || len(v) > 9 { // too large for a lane, and could overflow
		return 0, false
	}
	n := int64(0)
	for _, c := range []byte(v) {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = 10*n + int64(c-'0')
	}
	return n, true
}

func allBytes(s string, ok func(byte) bool) bool {
	for i := range len(s) {
		if !ok(s[i]) {
			return false
		}
	}
	return true
}

func alnum(c byte) bool {
	return ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
}

func pathByte(c byte) bool    { return alnum(c) || strings.IndexByte("-_./~:@$&+,;=", c) >= 0 }
func visibleByte(c byte) bool { return c > ' ' && c < 0x7f }
func nameByte(c byte) bool    { return alnum(c) || c == '-' }
func valueByte(c byte) bool   { return (c >= ' ' && c < 0x7f) || c == '\t' }
func hostByte(c byte) bool    { return alnum(c) || strings.IndexByte("-_.:[]", c) >= 0 }
