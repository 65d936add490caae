package proxy

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/internal/front/etcd"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/process"
	"tidal/node/internal/sys/quota"
)

// name stands where a node has its id.
const name = "proxy"

// Options configure a proxy. All are required.
type Options struct {
	// Listener is on a loopback address or a Unix socket: whoever connects has the client's rights. Run closes it.
	Listener net.Listener
	// Cluster has the endpoints and the credentials. Run sets the options of retries and connections, and Changed.
	Cluster client.Options
	// Progress is the interval of the progress notifications that an etcd watch may ask for.
	Progress time.Duration
	// Ready is called once, when a node has first accepted the client.
	Ready func()
	Log   *slog.Logger
}

// Run serves until ctx ends, and then lets the requests in progress finish.
func Run(ctx context.Context, o Options) error {
	defer o.Listener.Close() //nolint:errcheck // the server may have closed it
	url, err := urlOf(o.Listener.Addr())
	if err != nil {
		return err
	}
	o.Cluster.Follow = true
	o.Cluster.Conns = maxRequests + maxRenewals
	o.Cluster.Timeout = 0 // each request has its own limit, which spares a transfer that advances
	cluster := newCluster(o.Log)
	rows := newRows(cluster, o.Log)
	o.Cluster.Changed = func(from, to api.ClusterID) {
		o.Log.WarnContext(ctx, "following a recovered or restored cluster; all watches end as compacted", "from", from, "to", to)
		cluster.moveTo(to)
		rows.ResetWatches()
	}
	if o.Cluster.RenewalFailed != nil {
		o.Cluster.RenewalFailed = withoutRepeats(o.Cluster.RenewalFailed)
	}
	c, err := client.New(o.Cluster)
	if err != nil {
		return err
	}
	cluster.c = c
	defer c.Close()
	var running sync.WaitGroup
	defer running.Wait()
	serving, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(errStopped)

	front := etcd.New(etcd.Options{
		Node: name, Rows: rows, Progress: o.Progress, Cluster: cluster.id, Log: o.Log,
		Members:   func() []api.Member { return []api.Member{{Node: name, Address: url}} }, // some clients go to the members
		Ready:     func() bool { return cluster.health(server.CheckReady).Status == "ok" },
		Table:     func(table string) (etcd.Table, bool) { return cluster.etcdTable(serving, table) },
		Used:      func(context.Context, api.TableID) (uint64, bool) { return 0, false },
		DiskUsage: func(api.TableID) (uint64, error) { return 0, nil },
	})
	s := server.NewProxy(server.ProxyOptions{
		Name: name, Rows: rows, Tables: cluster, Etcd: front, Health: cluster.health, Identify: cluster.principal, Log: o.Log,
	})
	s.LimitConnections(process.DivideDescriptors().Connections)
	running.Go(func() { cluster.follow(serving, o.Ready, rows.RecheckAccess) })
	web := s.HTTPServer()
	web.BaseContext = func(net.Listener) context.Context { return serving }
	o.Log.InfoContext(ctx, "listening", "address", url, "endpoints", c.Endpoints())
	failed := make(chan error, 1)
	running.Go(func() { failed <- web.Serve(o.Listener) })
	select {
	case err = <-failed:
		err = fmt.Errorf("serve: %w", err)
	case <-ctx.Done():
	}
	drain(serving, s, web)
	return err
}

func newRows(cluster *cluster, log *slog.Logger) *kv.Service {
	memory := quota.ProcessMemory()
	return kv.New(kv.Options{
		Node: name, Router: newRouter(cluster), Answers: answer.New(answer.Options{Node: name, Memory: memory, Log: log}), Memory: memory,
		TableID: cluster.tableID, ForgetTable: cluster.forget, Access: cluster.accessOf, HasNoTables: cluster.hasNoTables, NewID: newID,
		Level: func() uint64 { return 0 }, HasHistory: func(string) bool { return true }, // the node checks these three
		Limits: func(string) api.TableLimits {
			return api.TableLimits{TxnOps: api.MaxTxnOps, RequestBytes: api.MaxRequestBytes}
		},
	})
}

var errStopped = errors.New("the proxy has stopped")

// drain ends the streams, and waits for the other requests.
func drain(ctx context.Context, s *server.Server, web *http.Server) {
	ctx, cancel := context.WithTimeout(ctx, api.Patience+time.Second)
	defer cancel()
	s.Draining()
	var closing sync.WaitGroup
	closing.Go(func() { _ = web.Shutdown(ctx) }) // after an error the requests are cut off
	s.DrainEtcdClients()
	s.EndStreams(ctx)
	closing.Wait()
	_ = web.Close() // it may be closed already
}

// urlOf returns the URL of a listener, or an error if other machines could connect to it.
func urlOf(address net.Addr) (string, error) {
	if address.Network() == "unix" {
		return "unix://" + address.String(), nil
	}
	if tcp, ok := address.(*net.TCPAddr); ok && tcp.IP.IsLoopback() {
		return "http://" + tcp.String(), nil
	}
	return "", fmt.Errorf("%s is neither a loopback address nor a Unix socket", address)
}

func newID() (id api.RequestID) {
	_, _ = rand.Read(id[:]) // never fails
	return id
}
