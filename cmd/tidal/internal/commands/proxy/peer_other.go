//go:build !linux

package proxy

import (
	"context"
	"errors"
	"net"
)

func checkPeersAreKnown(context.Context, address) error { return errors.ErrUnsupported }

func peerUser(net.Conn) (uint32, error) { return 0, errors.ErrUnsupported }
