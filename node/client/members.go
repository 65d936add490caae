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

// Found forms a new cluster that is still waiting for some of its founding nodes. The cluster
// starts with only the given members. The request is not retried once it is sent, because a second
// request would fail if the first had succeeded.
func (c *Client) Found(ctx context.Context, members []string) (api.Founded, error) {
	var out api.Founded
	return out, c.doJSON(ctx, call{
		method: http.MethodPost,
		path:   "/v1/cluster/init",
		writes: true,
	}, api.Founding{Members: members}, &out)
}

// Balance returns the load of the nodes, and the moves of replicas that are under way or planned.
func (c *Client) Balance(ctx context.Context) (b api.Balance, err error) {
	err = c.get(ctx, "/v1/cluster/balance", &b)
	return b, err
}

// SetBalance changes the settings of the balancer.
func (c *Client) SetBalance(ctx context.Context, s api.BalanceSettings) error {
	return c.rescale(ctx, http.MethodPut, "/v1/cluster/balance", s)
}

// RemoveNodes starts or cancels the removal of nodes. Balance lists a node until it is removed.
func (c *Client) RemoveNodes(ctx context.Context, r api.Removal) error {
	return c.rescale(ctx, http.MethodPost, "/v1/cluster/removals", r)
}

// SetReplicas starts to change the replica count of a table. Table shows the progress.
func (c *Client) SetReplicas(ctx context.Context, table string, replicas int) error {
	return c.rescale(ctx, http.MethodPut, tablePath(table)+"/replicas", api.ReplicaCount{Replicas: replicas})
}

// rescale sends a change that is safe to repeat, and ignores the body of the response.
func (c *Client) rescale(ctx context.Context, method, path string, change any) error {
	return c.doJSON(ctx, call{method: method, path: path, idempotent: true, writes: true}, change, nil)
}
