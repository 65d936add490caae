package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"net/http"
	"net/url"
	"strconv"

	"tidal/node/api"
)

// ScanOptions select the rows of a scan. The zero value selects all.
type ScanOptions struct {
	Prefix   string // only keys that begin with it
	From, To string // only keys in [From, To); an empty bound means no bound
	After    string // only keys after it
	// Limit is the maximum number of rows. If it is 0, Page returns up to api.DefaultRows, and Rows
	// returns all.
	Limit    int
	Local    bool // read the responding node's replica, which may be stale
	KeysOnly bool // the rows have no values
	// At reads a history table as it was at a version, such as that of CurrentVersion. All pages
	// then show one moment.
	At api.Version
	// OneVersion makes Rows read all pages of a history table at the version of the first, unless At
	// is set. The rows then have their leases. It has no effect on a table without history.
	OneVersion bool
}

// Page is a part of a scan, read from one consistent snapshot.
type Page struct {
	api.Page
	// Lag is set by a local read. It is the number of log entries that the replica lacks, or
	// api.UnknownLag.
	Lag  uint64
	Node string // the node that responded
	// Position is a position of the table that was committed before the response, or zero if unknown.
	Position api.Position
}

// Page reads rows in bytewise key order. It may return fewer than the limit even if more follow. To
// continue, pass Next as After.
func (c *Client) Page(ctx context.Context, table string, o ScanOptions) (Page, error) {
	a, err := c.do(ctx, scanCall(table, o, url.Values{}))
	if o.OneVersion && o.At == (api.Version{}) && api.CodeOf(err) == api.CodeNoHistory {
		o.OneVersion = false
		return c.Page(ctx, table, o)
	}
	if err != nil {
		return Page{}, err
	}
	return pageOf(a, o)
}

// PageAt is Page with one attempt at one endpoint.
func (c *Client) PageAt(ctx context.Context, endpoint, table string, o ScanOptions) (Page, error) {
	ctx, cancel := c.limitCall(ctx, 0)
	defer cancel()
	a, err := c.send(ctx, endpoint, scanCall(table, o, url.Values{}))
	if err != nil {
		return Page{}, asUnreachable(endpoint, err)
	}
	return pageOf(a, o)
}

// Count returns the number of rows that a scan of a history table would find, whatever its limit.
func (c *Client) Count(ctx context.Context, table string, o ScanOptions) (int64, error) {
	o.Limit = 0
	o.OneVersion = false // A single request counts at one version anyway.
	p, err := fetch[api.Page](ctx, c, scanCall(table, o, url.Values{"count": {"true"}}))
	code := api.CodeOf(err)
	needsPages := code == api.CodeTooLarge || code == api.CodeNoHistory
	switch {
	case needsPages && o.At == (api.Version{}):
		return c.countPages(ctx, table, o)
	case err != nil:
		return 0, err
	case p.Count == nil:
		return 0, errors.New("read the answer: it has no count")
	}
	return *p.Count, nil
}

func (c *Client) countPages(ctx context.Context, table string, o ScanOptions) (n int64, _ error) {
	o.KeysOnly = true
	o.OneVersion = true
	o.Limit = math.MaxInt
	for _, err := range c.Rows(ctx, table, o) {
		if err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}

// scanCall returns the call for one page of a scan. It adds the options to the query parameters in q.
func scanCall(table string, o ScanOptions, q url.Values) call {
	if o.KeysOnly {
		q.Set("keys_only", "true")
	}
	if o.At != (api.Version{}) {
		q.Set("at", o.At.String())
	} else if o.OneVersion {
		q.Set("at", "now")
	}
	setUnlessEmpty(q, "prefix", o.Prefix)
	setUnlessEmpty(q, "from", o.From)
	setUnlessEmpty(q, "to", o.To)
	setUnlessEmpty(q, "after", o.After)
	if o.Limit != 0 {
		q.Set("limit", strconv.Itoa(o.Limit))
	}
	if o.Local {
		q.Set("consistency", "local")
	}
	path := rowsPath(table)
	if len(q) > 0 {
		path += "?" + q.Encode()
	}
	return call{method: http.MethodGet, path: path, idempotent: true}
}

func setUnlessEmpty(q url.Values, name, value string) {
	if value != "" {
		q.Set(name, value)
	}
}

func pageOf(a *answer, o ScanOptions) (p Page, err error) {
	p.Node = a.header.Get(api.HeaderNode)
	p.Position, _ = api.ParsePosition(a.header.Get(api.HeaderPosition)) // zero without the header
	if p.Lag, err = lagOf(a.header, o.Local); err != nil {
		return Page{}, err
	}
	if p.Page, err = api.ParsePage(a.body); err != nil {
		return Page{}, fmt.Errorf("read the answer: %w", err)
	}
	for i := range p.Rows {
		if row := &p.Rows[i]; row.KeyBase64 != nil {
			row.Key = string(row.KeyBase64)
		}
	}
	if p.NextBase64 != nil {
		p.Next = string(p.NextBase64)
	}
	for _, k := range p.Keys {
		p.Rows = append(p.Rows, api.Row{Key: k.Key, Version: k.Version, Lease: k.Lease})
	}
	p.Keys = nil
	return p, nil
}

// Rows iterates over rows page by page, up to the limit or the first error. Each page is a
// consistent snapshot, but the table may change between pages, unless At or OneVersion is set.
func (c *Client) Rows(ctx context.Context, table string, o ScanOptions) iter.Seq2[api.Row, error] {
	return func(yield func(api.Row, error) bool) {
		left := o.Limit
		one := o
		one.Limit = 0
		for {
			if o.Limit > 0 {
				one.Limit = min(left, api.MaxRows)
			}
			p, err := c.Page(ctx, table, one)
			if err != nil {
				yield(api.Row{}, err)
				return
			}
			for _, row := range p.Rows {
				if !yield(row, nil) {
					return
				}
			}
			left -= len(p.Rows)
			if p.Next == "" || left == 0 {
				return
			}
			one.After = p.Next
			if one.OneVersion {
				one.At = p.Version
				one.OneVersion = false
			}
		}
	}
}
