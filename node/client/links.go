package client

import (
	"context"
	"errors"
	"net/http"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Links asks the node at an endpoint to call its peers, and returns those that answered.
func (c *Client) Links(ctx context.Context, endpoint string) (*api.Links, error) {
	var s api.LocalStatus
	request := call{
		method:     http.MethodGet,
		path:       briefPath + "&links=true",
		header:     http.Header{"Prefer": {wire.PreferMinimal}},
		anyCluster: true,
	}
	if err := c.callEndpoint(ctx, endpoint, request, &s); err != nil {
		return nil, err
	}
	if s.Links == nil {
		return nil, errors.New("read the answer: it has no links")
	}
	return s.Links, nil
}
