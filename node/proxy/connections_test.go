//go:build unix

package proxy_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"testing"
)

// The memory limit is that of the whole process, so the test is not parallel.
func TestLeakedConnectionsAreRefusedAndLeaveTheProxyReady(t *testing.T) {
	const maxConnections = 4096
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(450 << 20))
	withProxy(t, func(f *fixture) {
		status := http.StatusOK
		for leaked := 0; status == http.StatusOK && leaked < maxConnections; leaked++ {
			conn, err := f.proxyPort.Dial(f.Context(), "tcp", f.proxyPort.Addr().String())
			f.check(err)
			f.Cleanup(func() { _ = conn.Close() })
			_, err = fmt.Fprintf(conn, "GET /v1/tables/%s/rows HTTP/1.1\r\nHost: localhost\r\n\r\n", table)
			f.check(err)
			answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
			f.check(err)
			_, _ = io.Copy(io.Discard, answer.Body) // only its status counts
			f.check(answer.Body.Close())
			status = answer.StatusCode
			// A write that never ends keeps the connection from being idle. A refused connection is closed.
			_, _ = fmt.Fprintf(conn, "PUT /v1/tables/%s/rows/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2\r\n\r\nx", table)
		}
		if status != http.StatusTooManyRequests {
			f.Errorf("the last connection gets %d", status)
		}
		f.awaitHealth("ok")
	})
}
