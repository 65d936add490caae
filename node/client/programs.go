package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"tidal/node/api"
)

const programPath = "/v1/node/binary"

// Timeouts of the calls for binaries.
const (
	checkTimeout  = time.Minute      // a check runs the binary twice
	uploadTimeout = 10 * time.Minute // for an upload
)

// Programs lists the binaries of the node at one of the endpoints.
func (c *Client) Programs(ctx context.Context, endpoint string) (api.Programs, error) {
	var list api.Programs
	return list, c.callEndpoint(ctx, endpoint, call{
		method:  http.MethodGet,
		path:    programPath,
		timeout: checkTimeout,
	}, &list)
}

// CheckProgram asks the node at an endpoint whether it could restart into one of its stored binaries.
func (c *Client) CheckProgram(ctx context.Context, endpoint, sha256 string) (api.Program, error) {
	var p api.Program
	body, err := json.Marshal(api.ProgramCheck{SHA256: sha256})
	if err != nil {
		return p, fmt.Errorf("write the check: %w", err)
	}
	return p, c.callEndpoint(ctx, endpoint, call{
		method:  http.MethodPost,
		path:    programPath,
		body:    body,
		timeout: checkTimeout,
	}, &p)
}

// SendProgram sends a binary to the node at an endpoint, which checks it.
func (c *Client) SendProgram(ctx context.Context, endpoint, sha256 string, content []byte) (api.Program, error) {
	var p api.Program
	q := call{method: http.MethodPut, path: programPath + "?sha256=" + sha256, body: content, timeout: uploadTimeout}
	return p, c.callEndpoint(ctx, endpoint, q, &p)
}
