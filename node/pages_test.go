package node_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

// meteredConn counts the bytes that it receives.
type meteredConn struct {
	net.Conn

	received *atomic.Int64
}

func (c meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

func TestPagesOfAVersionCrossNoPeerLink(t *testing.T) {
	t.Parallel()
	const size = 256 << 10
	ids := []string{"a", "b", "c"}
	c := newTestCluster(t, ids...)
	var replies atomic.Int64
	c.dial = func(*testCluster, string) func(context.Context, string, string) (net.Conn, error) {
		return func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return meteredConn{conn, &replies}, nil
		}
	}
	for _, id := range ids {
		c.start(id)
	}
	for _, id := range ids {
		c.ready(id)
	}
	send := func(method, id, path string, body []byte) ([]byte, http.Header) {
		t.Helper()
		code, answer, header := c.do(method, id, "/v1/tables/t"+path, body)
		if code/100 != 2 {
			t.Fatalf("%s %s at %s: %d %s", method, path, id, code, answer)
		}
		return answer, header
	}
	send(http.MethodPut, "a", "", []byte(`{"replicas":3,"history":"1h"}`))
	_, written := send(http.MethodPut, "a", "/rows/k", bytes.Repeat([]byte("v"), size))
	want, _ := send(http.MethodGet, "a", "/rows?at=now", nil)
	send(http.MethodDelete, "a", "/rows/k", nil)
	for _, id := range ids {
		c.await(id+" reads its own replica", func() (bool, string) {
			before := replies.Load()
			got, header := send(http.MethodGet, id, "/rows?at="+strings.Trim(written.Get("ETag"), `"`), nil)
			if !bytes.Equal(got, want) || header.Get("Tidal-Position") == "" {
				t.Fatalf("the page of %s is %v %.200s, want a position and %.200s", id, header, got, want)
			}
			crossed := replies.Load() - before
			return crossed < size, fmt.Sprintf("peers replied with %d bytes", crossed)
		})
	}
}
