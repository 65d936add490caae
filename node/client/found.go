package client

import (
	"context"
	"net/http"

	"tidal/node/api"
)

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
