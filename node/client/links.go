package client

import (
	"context"
	"net/http"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Links asks the node at an endpoint to call its peers, and returns those that answered. The result
// is nil for a node of release 0.5.0 or earlier, which cannot do that.
func (c *Client) Links(ctx context.Context, endpoint string) (*api.Links, error) {
	var s api.LocalStatus
	request := call{
		method:     http.MethodGet,
		path:       briefPath + "&links=true",
		header:     http.Header{"Prefer": {wire.PreferMinimal}},
		anyCluster: true,
	}
	err := c.callEndpoint(ctx, endpoint, request, &s)
	if api.CodeOf(err) == api.CodeBadRequest { // the node does not know the parameter
		return nil, nil
	}
	return s.Links, err
}
