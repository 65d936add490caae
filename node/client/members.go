package client

import (
	"context"
	"net/http"
	"net/url"

	"tidal/node/api"
)

// MoveReplica starts moving a table's replica between nodes. It returns once the move is recorded;
// Table shows the progress.
func (c *Client) MoveReplica(ctx context.Context, table, from, to string) (api.Table, error) {
	var t api.Table
	q := call{method: http.MethodPost, path: tablePath(table) + "/replicas", idempotent: true, writes: true}
	return t, c.doJSON(ctx, q, api.Move{From: from, To: to}, &t)
}

// HandTable transfers a table's ownership, and returns the table once it has the new owner.
func (c *Client) HandTable(ctx context.Context, table string, o api.HandOver) (api.Table, error) {
	var t api.Table
	// Without a target, a retry could move the table a second time.
	return t, c.doJSON(ctx, call{
		method:     http.MethodPut,
		path:       tablePath(table) + "/owner",
		idempotent: o.To != "",
		writes:     true,
	}, o, &t)
}

// ReplaceNode allows a member that has lost its disk to rejoin with an empty one.
func (c *Client) ReplaceNode(ctx context.Context, node string) error {
	_, err := c.do(ctx, call{
		method:     http.MethodPost,
		path:       "/v1/nodes/" + url.PathEscape(node) + "/replace",
		idempotent: true,
		writes:     true,
	})
	return err
}
