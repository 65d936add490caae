package client

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/url"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Txn runs a transaction on a history table, exactly once. A failed condition is no error: the
// result tells which branch ran.
func (c *Client) Txn(ctx context.Context, table string, t api.Txn, o BatchOptions) (result api.TxnResult, err error) {
	q := call{method: http.MethodPost, path: tablePath(table) + "/txn", table: table, idempotent: true}
	if slices.ContainsFunc(slices.Concat(t.Then, t.Else), func(op api.Operation) bool { return !op.Get }) {
		q = c.keyed(q, o)
	}
	err = c.doJSON(ctx, q, t, &result)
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
	q.idempotent, q.writes = true, true
	return q
}
