package client

import (
	"context"
	"crypto/rand"
	"net/http"

	"tidal/node/api"
)

// BatchOptions are the options of a batch, a transaction or a delete by prefix.
type BatchOptions struct {
	// Key and Position are as in WriteOptions, and apply to the whole batch.
	Key      string
	Position api.Position
}

// Batch applies the changes atomically and in order, and returns the version of the written rows.
// The limits are api.MaxChanges changes and api.MaxBatch bytes, as encoded by api.AppendChange.
func (c *Client) Batch(ctx context.Context, table string, changes []api.Change, o BatchOptions) (api.Version, error) {
	var body []byte
	for i := range changes {
		body = api.AppendChange(body, &changes[i])
	}
	return c.BatchLines(ctx, table, body, o)
}

// BatchLines is Batch for changes that are already encoded, one per line.
func (c *Client) BatchLines(ctx context.Context, table string, body []byte, o BatchOptions) (api.Version, error) {
	r, err := c.write(ctx, api.Request{Op: api.OpBatch, Table: table, Value: body}, WriteOptions{Key: o.Key, Position: o.Position})
	return r.Version, err
}

func rowsPath(table string) string { return tablePath(table) + "/rows" }

// Import is BatchLines with a condition: the table must have no row from the lowest to the highest
// key of the changes. Otherwise nothing is written, and the error has code
// api.CodePreconditionFailed.
func (c *Client) Import(ctx context.Context, table string, body []byte) (api.Version, error) {
	a, err := c.doAtOwner(ctx, importCall(table, body))
	if err != nil {
		return api.Version{}, err
	}
	var answer api.BatchAnswer
	err = decode(a.body, &answer)
	return answer.Version, err
}

// ImportAfter is like Import, for a table that is closed for a restore. A write needs a recent log
// position of its table, but the client cannot read one from a closed table, so the caller supplies
// it in the parameter recent. In the first call, pass the position from an export of the table. In
// each later call, pass the result of the previous call.
func (c *Client) ImportAfter(ctx context.Context, table string, body []byte, recent api.Position) (api.Position, error) {
	request := importCall(table, body)
	request.position = recent
	a, err := c.doAtOwner(ctx, request)
	if err != nil {
		return recent, err
	}
	return a.position(), nil
}

func importCall(table string, body []byte) call {
	return call{
		method:     http.MethodPost,
		path:       tablePath(table) + "/import",
		body:       body,
		header:     http.Header{api.HeaderIdempotency: {rand.Text()}},
		table:      table,
		idempotent: true,
		writes:     true,
	}
}

// BeginLoad closes an empty table to clients, so that Load can write rows with given revisions. The
// table counts revisions from then on, so the caller must turn its history on with SetHistory
// before EndLoad. The error has the code precondition-failed if the table is open and has rows or
// leases.
func (c *Client) BeginLoad(ctx context.Context, table string) error {
	_, err := c.do(ctx, loadCall(table, "begin", nil))
	return err
}

// Load writes into a closed table, and overwrites what exists. Each line is either a lease encoded
// by api.AppendLeaseTerm, or a change encoded by api.AppendChange. A change is a row with its
// api.RowHead, or a delete. A row's lease must be loaded in the same call as the row, or in an
// earlier one. The limits are api.MaxChanges lines and api.MaxBatch bytes.
func (c *Client) Load(ctx context.Context, table string, lines []byte) error {
	_, err := c.doAtOwner(ctx, loadCall(table, "rows", lines))
	return err
}

// EndLoad opens a closed table to clients, sets its revision, and discards the history before that
// revision. The table's leases start with their full TTLs.
func (c *Client) EndLoad(ctx context.Context, table string, revision int64) error {
	return c.doJSON(ctx, loadCall(table, "end", nil), api.LoadEnd{Revision: revision}, nil)
}

func loadCall(table, step string, body []byte) call {
	return call{
		method:     http.MethodPost,
		path:       tablePath(table) + "/load/" + step,
		body:       body,
		table:      table,
		idempotent: true,
		writes:     true,
	}
}

// SetRestoreMark closes a table to clients or opens it again, as mark says. It works for tables
// with and without history. It returns once the table's live replicas have the mark, and needs
// feature level 5.
func (c *Client) SetRestoreMark(ctx context.Context, table string, mark api.RestoreMark) error {
	request := call{method: http.MethodPut, path: tablePath(table) + "/restore", idempotent: true, writes: true}
	return c.doJSON(ctx, request, mark, nil)
}
