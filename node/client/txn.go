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

// CurrentVersion returns the version of a history table, which includes every write acknowledged
// before the call. Scan at it and watch after it to see each change exactly once.
func (c *Client) CurrentVersion(ctx context.Context, table string) (api.Version, error) {
	result, err := c.Txn(ctx, table, api.Txn{}, BatchOptions{})
	return result.Version, err
}

// DeletePrefix atomically deletes the rows of a history table whose keys begin with a prefix, which
// must not be empty. More than 1,000,000 rows (50,000 below feature level 4), or more than a nearly
// full disk can move into the history, are refused with api.CodeTooLarge.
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
