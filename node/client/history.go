package client

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Txn runs a transaction on a history table, exactly once. A failed condition is no error: the
// result tells which branch ran.
func (c *Client) Txn(ctx context.Context, table string, t api.Txn, o BatchOptions) (result api.TxnResult, err error) {
	q := call{method: http.MethodPost, path: tablePath(table) + "/txn", table: table, idempotent: true}
	writes := func(op api.Operation) bool { return !op.Get }
	if slices.ContainsFunc(t.Then, writes) || slices.ContainsFunc(t.Else, writes) {
		q = c.keyed(q, o)
	}
	q.body, _ = t.MarshalJSON() // It never fails.

	a, err := c.do(ctx, q)
	if err == nil {
		err = decode(a.body, &result)
	}
	return result, err
}

// CurrentVersion returns the current version of a history table. That version includes every write
// acknowledged before the call. To see each change exactly once, scan with the version as
// ScanOptions.At, and then watch with it as WatchOptions.After.
func (c *Client) CurrentVersion(ctx context.Context, table string) (api.Version, error) {
	result, err := c.Txn(ctx, table, api.Txn{}, BatchOptions{})
	return result.Version, err
}

// DeletePrefix atomically deletes the rows of a history table whose keys begin with prefix, which
// must not be empty. It fails with api.CodeTooLarge if more than 1,000,000 rows match (50,000 below
// feature level 4), or if a nearly full disk has no room to move the rows into the history.
func (c *Client) DeletePrefix(ctx context.Context, table, prefix string, o BatchOptions) (d api.Deletion, err error) {
	a, err := c.do(ctx, c.keyed(call{
		method: http.MethodDelete,
		path:   rowsPath(table) + "?prefix=" + url.QueryEscape(prefix),
		table:  table,
	}, o))
	if err == nil {
		err = decode(a.body, &d)
	}
	return d, err
}

// keyed marks a call as a write, and gives it the Idempotency-Key that makes it safe to repeat.
func (c *Client) keyed(q call, o BatchOptions) call {
	if o.Key == "" && !c.o.Once {
		o.Key = rand.Text()
	}
	q.header = rowHeader(&wire.ClientRequest{Request: api.Request{Born: o.Position}, Idem: o.Key})
	q.position = o.Position
	q.idempotent = true
	q.writes = true
	return q
}

// LogOptions select a page of a table's log. The zero value selects the first page of all changes.
type LogOptions struct {
	Prefix string // only keys that begin with it
	Key    string // only this key; cannot be combined with Prefix
	// After is a version, or the field Next of the previous page. If it is empty, the page begins
	// at the oldest version.
	After    string
	KeysOnly bool // the changes have no values
}

// Log reads a page of a history table's past changes, with their times and clients. It needs
// feature level 4.
func (c *Client) Log(ctx context.Context, table string, o LogOptions) (api.LogPage, error) {
	q := url.Values{}
	setUnlessEmpty(q, "prefix", o.Prefix)
	setUnlessEmpty(q, "key", o.Key)
	setUnlessEmpty(q, "after", o.After)
	if o.KeysOnly {
		q.Set("keys_only", "true")
	}
	return fetch[api.LogPage](ctx, c, call{
		method: http.MethodGet,
		path:   tablePath(table) + "/log?" + q.Encode(),
		table:  table,
	})
}

// MomentAt returns the version that a history table had at a time. If its history does not go back
// that far, the error's code is api.CodeCompacted. It needs feature level 4.
func (c *Client) MomentAt(ctx context.Context, table string, at time.Time) (api.Moment, error) {
	return c.moment(ctx, table, url.Values{"time": {at.UTC().Format(time.RFC3339Nano)}})
}

// MomentAgo returns the version that a history table had the given time ago, measured by the
// cluster's clocks. See MomentAt.
func (c *Client) MomentAgo(ctx context.Context, table string, age time.Duration) (api.Moment, error) {
	return c.moment(ctx, table, url.Values{"age": {age.String()}})
}

func (c *Client) moment(ctx context.Context, table string, q url.Values) (api.Moment, error) {
	return fetch[api.Moment](ctx, c, call{
		method: http.MethodGet,
		path:   tablePath(table) + "/moment?" + q.Encode(),
		table:  table,
	})
}
