package server

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	"tidal/node/api"
)

// ndjson is the type of a body that has a JSON object on each line.
const ndjson = "application/x-ndjson"

// listRows answers a scan.
func (x *exchange) listRows() error {
	req, q, err := x.scanRequest()
	if err != nil {
		return err
	}
	resp, err := x.s.o.Rows.Do(x.r.Context(), req, "")
	if err != nil {
		return err
	}
	x.setPosition(req, resp)
	x.setReadSource(req, resp)
	page := api.Page{Rows: resp.Rows}
	if page.Rows == nil {
		page.Rows = []api.Row{} // [] and not null
	}
	if resp.More && len(resp.Rows) > 0 {
		page.Next = resp.Rows[len(resp.Rows)-1].Key
		q.Set("after", page.Next)
		x.w.Header()["Link"] = []string{"</v1/tables/" + req.Table + "/rows?" + q.Encode() + `>; rel="next"`}
	}
	return x.page(&page)
}

// setReadSource sets Tidal-Owner, or for a local read Tidal-Lag if the lag is known.
func (x *exchange) setReadSource(req *api.Request, resp *api.Response) {
	switch {
	case !req.Local:
		x.w.Header()[api.HeaderOwner] = []string{resp.Owner}
	case resp.Lag != api.UnknownLag:
		x.w.Header()[api.HeaderLag] = []string{strconv.FormatUint(resp.Lag, 10)}
	}
}

// page writes a page as JSON or NDJSON, depending on the Accept header.
func (x *exchange) page(p *api.Page) error {
	size := 0
	for i := range p.Rows {
		if p.Rows[i].Value == nil {
			p.Rows[i].Value = []byte{} // "" and not null
		}
		size += 2*len(p.Rows[i].Value) + len(p.Rows[i].Key) + rowBytes
		if row := &p.Rows[i]; !utf8.ValidString(row.Key) {
			row.Key, row.KeyBase64 = "", []byte(row.Key)
		}
	}
	if !utf8.ValidString(p.Next) {
		p.NextBase64 = []byte(p.Next)
	}
	if err := x.reserve(size); err != nil {
		return err
	}
	var body bytes.Buffer
	body.Grow(size)
	e := json.NewEncoder(&body)
	e.SetEscapeHTML(false)
	lines := strings.Contains(strings.Join(x.r.Header["Accept"], ","), ndjson)
	contentType, err := "application/json", error(nil)
	if lines {
		contentType = ndjson
		for i := range p.Rows {
			if err == nil {
				err = e.Encode(&p.Rows[i])
			}
		}
	} else {
		err = e.Encode(p)
	}
	if err != nil {
		return fmt.Errorf("encode the response: %w", err)
	}
	x.w.Header()["Cache-Control"] = []string{"no-store"}
	x.write(http.StatusOK, contentType, body.Bytes())
	return nil
}

// rowBytes is the approximate size of a row in a response, besides its key and value.
const rowBytes = 80

// scanRequest parses a scan, and also returns its query parameters.
func (x *exchange) scanRequest() (*api.Request, url.Values, error) {
	table, _, err := x.names()
	if err != nil {
		return nil, nil, err
	}
	q, err := x.query("prefix", "from", "to", "after", "limit", "consistency")
	if err != nil {
		return nil, nil, err
	}
	if q == nil {
		q = url.Values{}
	}
	req := &api.Request{Op: api.OpScan, Table: table, Principal: x.principal, Deadline: x.deadline()}
	if req.Range, err = scanRange(q); err != nil {
		return nil, nil, err
	}
	if err := x.readOptions(req, q); err != nil {
		return nil, nil, err
	}
	return req, q, nil
}

// scanRange reads the range that a query names.
func scanRange(q url.Values) (r api.Range, err error) {
	for _, name := range []string{"prefix", "from", "to", "after"} {
		if v := q.Get(name); len(v) > api.MaxKey {
			return r, badRequest("query parameter %s must be at most %d bytes, like a row key", name, api.MaxKey)
		}
	}
	prefix := q.Get("prefix")
	r = api.Range{From: max(prefix, q.Get("from")), To: q.Get("to"), Limit: api.DefaultRows}
	if q.Has("after") && q.Get("after") != "" {
		r.From = max(r.From, q.Get("after")+"\x00")
	}
	if end := afterPrefix(prefix); end != "" && (r.To == "" || end < r.To) {
		r.To = end
	}
	if q.Has("limit") {
		r.Limit, err = strconv.Atoi(q.Get("limit"))
		if err != nil || r.Limit < 1 || r.Limit > api.MaxRows {
			return r, badRequest("query parameter limit: %q is not a number from 1 to %d", clip(q.Get("limit")), api.MaxRows)
		}
	}
	return r, nil
}

// afterPrefix returns the exclusive upper bound of the keys with a prefix, or "" if there is no bound.
func afterPrefix(prefix string) string {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] < 0xff {
			return prefix[:i] + string([]byte{prefix[i] + 1})
		}
	}
	return ""
}
