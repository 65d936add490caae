package client

import (
	"context"
	"net"

	"tidal/node/kit/dialer"
)

// NewOver returns a client that connects with dial.
func NewOver(o Options, dial func(ctx context.Context, network, address string) (net.Conn, error)) (*Client, error) {
	o.Dial = dial
	return New(o)
}

// NewWithDialer returns a client that looks names up and connects with d.
func NewWithDialer(o Options, d *dialer.Dialer) (*Client, error) { return newClient(o, d) }
