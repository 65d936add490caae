package client_test

import (
	"context"
	"log/slog"
	"net"
	"os"

	server "tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
)

// connect starts a node with a history table, and returns its client. done ends both.
func connect(table string) (c *client.Client, done func()) {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "tidal-example-")
	check(err)
	port, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	url := "http://" + port.Addr().String()
	cfg := config.Default()
	cfg.Node.ID, cfg.Node.Data, cfg.Node.Listen, cfg.Node.Advertise = "a", dir, port.Addr().String(), url
	cfg.Cluster.Name, cfg.Cluster.Members = "example", map[string]string{"a": url}
	cfg.Disk = config.Disk{Ballast: "16MiB", Reserve: "64MiB"}
	kill, ended := make(chan struct{}), make(chan error)
	go func() {
		ended <- server.Run(ctx, kill, server.Options{
			Config: cfg, Version: "test", Log: slog.New(slog.DiscardHandler), Dial: (&net.Dialer{}).DialContext,
			Listen: func(context.Context, string, string) (net.Listener, error) { return port, nil },
		})
	}()
	c, err = client.New(client.Options{Endpoints: []string{url}})
	check(err)
	_, _, err = c.PutTable(ctx, table, api.TableSettings{History: "1h"})
	check(err)
	return c, func() {
		c.Close()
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
