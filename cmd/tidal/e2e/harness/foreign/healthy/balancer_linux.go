package healthy

import (
	"io"
	"net"
	"sync"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
)

// StartBalancer returns the flag for an address that passes each connection on to the first server that accepts it.
func StartBalancer(t *testing.T, c *foreign.Services, port string) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var serving sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		serving.Wait()
	})
	serving.Go(func() {
		for {
			client, acceptErr := listener.Accept()
			if acceptErr != nil {
				return
			}
			serving.Go(func() { passOn(client, c, port) })
		}
	})

	return "--set=client_address=" + listener.Addr().String()
}

func passOn(client net.Conn, c *foreign.Services, port string) {
	defer client.Close()

	for _, s := range c.All {
		server, err := net.Dial("tcp", net.JoinHostPort(s.Host, port))
		if err != nil {
			continue
		}

		var copying sync.WaitGroup
		copying.Go(func() {
			_, _ = io.Copy(client, server)
			_ = client.Close()
		})
		_, _ = io.Copy(server, client)
		_ = server.Close()
		copying.Wait()
		return
	}
}
