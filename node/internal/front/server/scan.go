package server

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"unicode/utf8"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/kv"
	"tidal/node/kit/clip"
)

// ndjson is the type of a body that has a JSON object on each line.
const ndjson = "application/x-ndjson"

// listRows answers a scan.
func (x *exchange) listRows() error {
	req, q, err := x.scanRequest()
	if err != nil {
		return err
	}
	o, err := scanOptions(q)
	if err != nil {
		return err
	}
	var page api.Page
	var resp *api.Response
	var count int64
	ctx := x.reserving(x.r.Context(), req.Table)
	switch {
	case q.Has("at"):
		resp, count, err = x.s.o.Rows.ScanAt(ctx, req, o)
	case o.Count:
		resp, count, err = x.s.o.Rows.Count(ctx, req)
	default:
		resp, err = x.s.o.Rows.Do(ctx, req, "")
	}
	if err != nil {
		return err
	}
	x.setPosition(req, resp)
	x.setReadSource(req, resp)
	if o.Count {
		return x.json(http.StatusOK, api.Page{Rows: []api.Row{}, Version: resp.Version, Count: &count})
	}
	page.Rows = resp.Rows
	if q.Has("at") {
		page.Version = resp.Version
		q.Set("at", page.Version.String())
	}
	if page.Rows == nil {
		page.Rows = []api.Row{} // [] and not null
	}
	if resp.More && len(resp.Rows) > 0 {
		page.Next = resp.Rows[len(resp.Rows)-1].Key
		q.Set("after", page.Next)
		x.w.Header()["Link"] = []string{"</v1/tables/" + req.Table + "/rows?" + q.Encode() + `>; rel="next"`}
	}
	if o.KeysOnly { // in a field of their own, so that nobody takes them for rows with empty values
		page.Rows = []api.Row{}
		page.Keys = make([]api.HistoryRow, len(resp.Rows))
		for i, row := range resp.Rows {
			page.Keys[i] = api.HistoryRow{Key: row.Key, Version: row.Version, Lease: row.Lease}
		}
	}
	return x.page(&page)
}

// scanOptions reads the parameters of a scan besides its range.
func scanOptions(q url.Values) (o kv.Scan, err error) {
	if o.KeysOnly, err = boolean(q, "keys_only"); err != nil {
		return o, err
	}
	if o.Count, err = boolean(q, "count"); err != nil {
		return o, err
	}
	if q.Has("at") && q.Get("at") != "now" {
		o.At, err = parseVersion("query parameter at", q.Get("at"))
	}
	return o, err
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
	for i := range p.Keys {
		size += len(p.Keys[i].Key) + rowBytes
	}
	for i := range p.Rows {
		if p.Rows[i].Value == nil {
			p.Rows[i].Value = []byte{} // "" and not null
		}
		size += base64.StdEncoding.EncodedLen(len(p.Rows[i].Value)) + len(p.Rows[i].Key) + rowBytes
		if row := &p.Rows[i]; !utf8.ValidString(row.Key) {
			row.KeyBase64 = []byte(row.Key)
			row.Key = ""
		}
	}
	if !utf8.ValidString(p.Next) {
		p.NextBase64 = []byte(p.Next)
	}
	x.reservation.Encode(x.r.Context(), size)
	var body bytes.Buffer
	body.Grow(size)
	e := json.NewEncoder(&body)
	e.SetEscapeHTML(false)
	var err error
	contentType := "application/json"
	if x.accepts(ndjson) {
		contentType = ndjson
		err = errors.Join(encodeEach(e, p.Rows), encodeEach(e, p.Keys))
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

func encodeEach[T any](e *json.Encoder, list []T) (err error) {
	for i := 0; i < len(list) && err == nil; i++ {
		err = e.Encode(&list[i])
	}
	return err
}

// rowBytes is the approximate size of a row in a response, besides its key and value.
const rowBytes = 80

// scanRequest parses a scan, and also returns its query parameters.
func (x *exchange) scanRequest() (*api.Request, url.Values, error) {
	table, _, err := x.names()
	if err != nil {
		return nil, nil, err
	}
	q, err := x.query("prefix", "from", "to", "after", "limit", "consistency", "at", "keys_only", "count")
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
		if v := q.Get(name); len(v) > api.MaxHistoryKey {
			return r, apierr.BadRequest("query parameter %s must be at most %d bytes, like a row key", name, api.MaxHistoryKey)
		}
	}
	prefix := q.Get("prefix")
	r = api.Range{From: max(prefix, q.Get("from")), To: q.Get("to"), Limit: api.DefaultRows}
	if q.Has("after") && q.Get("after") != "" {
		r.From = max(r.From, q.Get("after")+"\x00")
	}
	if end := history.Prefix(prefix).To; end != "" && (r.To == "" || end < r.To) {
		r.To = end
	}
	if q.Has("limit") {
		r.Limit, err = strconv.Atoi(q.Get("limit"))
		if err != nil || r.Limit < 1 || r.Limit > api.MaxRows {
			return r, apierr.BadRequest("query parameter limit: %q is not a number from 1 to %d", clip.Input(q.Get("limit")), api.MaxRows)
		}
	}
	return r, nil
}
