package client

import (
	"context"
	"net/http"

	"tidal/node/api"
)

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
