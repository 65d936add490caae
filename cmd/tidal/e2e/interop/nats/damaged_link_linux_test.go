package nats_test

// This file has a slow network link, behind which a server needs minutes to catch up.

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/node/kit/sleep"
)

// A slow link carries 64 KiB a second on each connection.
const (
	slowLinkChunkSize = 8 << 10
	slowLinkPause     = 125 * time.Millisecond
)

// startSlowLink forwards connections from one address to another, and slows down what flows towards the latter.
// It asks isSlow for each new connection.
func startSlowLink(t *testing.T, from, to string, isSlow func() bool) (stop func()) {
	t.Helper()

	listener, err := net.Listen("tcp", from)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())

	var workers sync.WaitGroup
	workers.Go(func() {
		for {
			caller, acceptErr := listener.Accept()
			if acceptErr != nil {
				return
			}

			workers.Go(func() { forwardOverLink(ctx, caller, to, isSlow) })
		}
	})

	stop = func() {
		cancel()
		listener.Close()
		workers.Wait()
	}
	t.Cleanup(stop)

	return stop
}

// forwardOverLink returns when the context ends, or either side hangs up.
func forwardOverLink(parent context.Context, caller net.Conn, address string, isSlow func() bool) {
	defer caller.Close()

	callee, err := net.DialTimeout("tcp", address, damaged.RequestLimit)
	if err != nil {
		return
	}

	ctx, hangUp := context.WithCancel(parent)
	defer hangUp()

	var directions sync.WaitGroup
	directions.Go(func() {
		defer hangUp()
		_, _ = io.Copy(caller, callee) // Each way to end is a hang-up.
	})

	directions.Go(func() {
		defer hangUp()

		if isSlow() {
			copySlowly(ctx, callee, caller)
		} else {
			_, _ = io.Copy(callee, caller)
		}
	})

	<-ctx.Done()
	caller.Close()
	callee.Close()
	directions.Wait()
}

func copySlowly(ctx context.Context, to io.Writer, from io.Reader) {
	for {
		if _, err := io.CopyN(to, from, slowLinkChunkSize); err != nil {
			return
		}

		if !sleep.For(ctx, slowLinkPause) {
			return
		}
	}
}
