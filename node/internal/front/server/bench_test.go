package server_test

import (
	"io"
	"log/slog"
	"net"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/front/server"
)

// BenchmarkRow measures a row request on a lane, over an in-memory connection and a fake router.
func BenchmarkRow(b *testing.B) {
	for name, text := range map[string]string{"get": getRow, "put": putRow} {
		b.Run(name, func(b *testing.B) {
			web := server.New(server.Options{
				Node: "a", Rows: (&backend{resp: api.Response{Found: true}}).service(), Identify: identify, Log: slog.New(slog.DiscardHandler),
			}).HTTPServer()
			listener := &pipe{conns: make(chan net.Conn), done: make(chan struct{})}
			go func() { _ = web.Serve(listener) }()
			defer web.Close()
			client, accepted := net.Pipe()
			defer client.Close()
			listener.conns <- accepted
			response := make([]byte, 1024)
			b.ReportAllocs()
			for b.Loop() {
				_, _ = io.WriteString(client, text)
				if n, err := client.Read(response); err != nil || string(response[:11]) != "HTTP/1.1 20" {
					b.Fatalf("%q: %v", response[:n], err)
				}
			}
		})
	}
}
