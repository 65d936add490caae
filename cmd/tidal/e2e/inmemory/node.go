package inmemory

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node"
	"tidal/node/config"
)

// StartNode runs a cluster of one node, without TLS. The node stops after the clean-ups that the test adds later.
func StartNode(t *testing.T) *Port {
	t.Helper()
	port := NewPort("127.0.0.1", 1)
	c := config.Default()
	c.Node.ID = "a"
	c.Node.Data = t.TempDir()
	c.Node.Listen = port.Addr().String()
	c.Node.Advertise = port.URL()
	c.Node.DrainDelay = "0s"
	c.Disk = config.Disk{Ballast: "1MiB", Reserve: "16MiB", Cache: "8MiB"}
	c.Cluster.Name = "test"
	c.Cluster.Members = map[string]string{"a": port.URL()}
	o := node.Options{
		Config: c, Version: "test", Log: slog.New(slog.DiscardHandler), Disk: vfs.NewMem(), Dial: port.Dial,
		Listen: func(context.Context, string, string) (net.Listener, error) { return port, nil },
	}
	stop := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		if err := node.Run(context.WithoutCancel(t.Context()), stop, o); err != nil {
			t.Errorf("the node: %v", err)
		}
	})
	t.Cleanup(func() {
		close(stop)
		running.Wait()
	})
	return port
}
