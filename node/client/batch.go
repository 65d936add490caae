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

// Batch applies the changes atomically and in order, and returns the version of the written rows. The limits are
// api.MaxChanges changes and api.MaxBatch bytes, as encoded by api.AppendChange.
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

// Import is BatchLines with a condition: the table must have no row from the lowest to the highest key of the changes.
// Otherwise nothing is written, and the error has code api.CodePreconditionFailed. Releases up to 0.2.0 refuse it with
// api.CodeNotFound or api.CodeBadRequest.
func (c *Client) Import(ctx context.Context, table string, body []byte) (api.Version, error) {
	a, err := c.do(ctx, call{
		method: http.MethodPost, path: tablePath(table) + "/import", body: body, header: http.Header{api.HeaderIdempotency: {rand.Text()}},
		table: table, idempotent: true, writes: true,
	})
	if err != nil {
		return api.Version{}, err
	}
	var answer api.BatchAnswer
	err = decode(a.body, &answer)
	return answer.Version, err
}
