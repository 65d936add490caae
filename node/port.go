package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/front/listener"
	"tidal/node/internal/front/server"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/sys/socket"
	"tidal/node/kit/defects"
	"tidal/node/kit/sleep"
)

// startupHold is the period after the node's start during which requests wait for the storage to
// open, instead of being refused.
const startupHold = 5 * time.Second

// port is the node's HTTP server. It runs before storage is open, so that probes get an answer.
type port struct {
	web    *http.Server  // nil until the port is bound
	served chan struct{} // closed when web has stopped serving
	err    error         // the result of Serve

	step atomic.Pointer[string] // the current startup step, as /health/startup shows it
}

// report names the current step of the start.
func (p *port) report(step string) { p.step.Store(&step) }

// wait returns the error that ended the server, or nil after a regular close.
func (p *port) wait() error {
	<-p.served
	if errors.Is(p.err, http.ErrServerClosed) {
		return nil
	}
	return fmt.Errorf("serve: %w", p.err)
}

// newServer returns the server in its startup state. If the port is inherited, requests wait for
// the storage without a time limit, because a restart must not refuse any request.
func (n *node) newServer() *server.Server {
	o := server.Startup{Node: n.o.Config.Node.ID, Health: n.startupHealth, Log: n.log}
	if !n.o.PortInherited {
		o.Hold = startupHold
	}
	s := server.NewStarting(o)
	s.LimitConnections(n.files.Connections)
	return s
}

// startupHealth answers probes until storage is open. The node counts as live however long
// that takes: a restart would only repeat the work.
func (n *node) startupHealth(check server.Check) api.Health {
	h := api.Health{Status: "ok", Node: n.o.Config.Node.ID, Phase: string(ready.Prepare)}
	if check != server.CheckLive {
		detail := fmt.Sprintf("the node started %v ago and is %s", time.Since(n.started).Round(100*time.Millisecond), *n.port.step.Load())
		h.Status = "unavailable"
		h.Reasons = []api.Reason{{Code: "starting", Detail: detail}}
	}
	return h
}

// listen binds the port and serves it, unless that is done already.
func (n *node) listen(ctx context.Context) error {
	if n.port.web != nil {
		return nil
	}
	bound, err := n.o.Listen(ctx, "tcp", n.o.Config.Node.Listen)
	if err != nil {
		return fmt.Errorf("listen on %s: %w", n.o.Config.Node.Listen, err)
	}
	ctx = context.WithoutCancel(ctx)
	n.listener = listener.NewInheritable(bound)
	n.backlog = listener.NewAbandonCounter(n.listener)
	var l net.Listener = n.backlog
	if n.keys != nil {
		l = listener.NewTLS(ctx, l, n.keys.ServerTLS(), n.handshakes, recordingServer{n.server, &n.seenHandshakes}, n.log)
	}
	n.port.web = n.server.HTTPServer()
	n.port.served = make(chan struct{})
	n.setBaseContext(ctx, n.port.web)
	go func() {
		defer close(n.port.served)
		n.port.err = n.port.web.Serve(l)
	}()
	n.log.InfoContext(ctx, "listening", "address", l.Addr().String(), "advertise", n.o.Config.Node.Advertise,
		"max_connections", n.files.Connections, "max_open_files", n.files.Limit)
	return nil
}

// dial connects to a peer.
func (n *node) dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := n.o.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return socket.Direct(c), nil
}

// listenEarly tries to bind the port before the disk is touched. If the port is in use, it returns
// nil and leaves the retries to lifecycle. Another process of this same node may hold the port, and
// then the start should fail at the directory lock instead of waiting here.
func (n *node) listenEarly(ctx context.Context) error {
	if defects.On(n.o.Faults.LeaseBeforeListen) {
		return nil
	}
	if err := n.listen(ctx); transientCause(err) == "" {
		return err
	}
	return nil
}

// setBaseContext derives the contexts of client requests from run, and sets cancelRequests.
func (n *node) setBaseContext(run context.Context, web *http.Server) {
	var clients context.Context
	clients, n.cancelRequests = context.WithCancelCause(run)
	web.BaseContext = func(net.Listener) context.Context { return clients }
}

// brakeHandshakes reports whether the TLS handshakes of clients must be slowed down because the
// raft loop lacks processor time. This applies only while the node serves: earlier the loop may not
// exist, and a node that stops must finish its connections.
func (n *node) brakeHandshakes() bool {
	return n.currentPhase() == ready.Serving && n.cluster.Peers.LoopStarves()
}

// serveMetrics serves metrics.listen until ctx ends. A port that cannot be bound is logged and
// tried again: monitoring must not keep the node from serving rows.
func (n *node) serveMetrics(ctx context.Context) error {
	address := n.o.Config.Metrics.Listen
	if address == "" {
		return nil
	}
	logged := ""
	for ctx.Err() == nil {
		l, err := n.o.Listen(ctx, "tcp", address)
		if err == nil {
			err = n.meters.Serve(ctx, l, n.files.Metrics, n.log)
		}
		if ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			n.log.WarnContext(ctx, "metrics.listen is not served; retrying", "address", address, "error", err)
		}
		sleep.For(ctx, startRetry)
	}
	return nil
}
