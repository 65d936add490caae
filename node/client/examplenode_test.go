package client_test

import (
	"context"
	"log/slog"
	"net"
	"os"
	"sync"
	"testing"

	server "tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
)

// The examples share one node, because a new cluster takes two seconds to form.
var (
	stopNode = func() {}
	nodeURL  = sync.OnceValue(func() (url string) {
		url, stopNode = startNode()
		return url
	})
)

func TestMain(m *testing.M) {
	m.Run()
	stopNode()
}

// connect returns a client, and creates a history table. done drops the table and closes the client.
func connect(table string) (c *client.Client, done func()) {
	ctx := context.Background()
	c, err := client.New(client.Options{Endpoints: []string{nodeURL()}})
	check(err)
	_, _, err = c.PutTable(ctx, table, api.TableSettings{History: "1h"})
	check(err)
	return c, func() {
		check(c.DropTable(ctx, table))
		c.Close()
	}
}

// startNode starts a cluster of one node, without TLS.
func startNode() (url string, stop func()) {
	dir, err := os.MkdirTemp("", "tidal-example-")
	check(err)
	port, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	url = "http://" + port.Addr().String()
	cfg := config.Default()
	cfg.Node.ID, cfg.Node.Data, cfg.Node.Listen, cfg.Node.Advertise = "a", dir, port.Addr().String(), url
	cfg.Cluster.Name, cfg.Cluster.Members = "example", map[string]string{"a": url}
	cfg.Disk = config.Disk{Ballast: "16MiB", Reserve: "64MiB"}
	kill, ended := make(chan struct{}), make(chan error)
	go func() {
		ended <- server.Run(context.Background(), kill, server.Options{
			Config: cfg, Version: "test", Log: slog.New(slog.DiscardHandler), Dial: (&net.Dialer{}).DialContext,
			Listen: func(context.Context, string, string) (net.Listener, error) { return port, nil },
		})
	}()
	return url, func() {
		close(kill)
		<-ended
		check(os.RemoveAll(dir))
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
