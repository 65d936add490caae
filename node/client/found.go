package client

import (
	"context"
	"net/http"

	"tidal/node/api"
)

// Found forms a waiting cluster from the given members, without the absent founders. It is not
// retried once sent, because a repeat would fail after a success.
func (c *Client) Found(ctx context.Context, members []string) (api.Founded, error) {
	var out api.Founded
	return out, c.doJSON(ctx, call{
		method: http.MethodPost,
		path:   "/v1/cluster/init",
		writes: true,
	}, api.Founding{Members: members}, &out)
}
