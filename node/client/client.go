package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
	"tidal/node/kit/dialer"
)

// DefaultTimeout is the time without progress after which a call fails, unless Options.Timeout is set.
const DefaultTimeout = 30 * time.Second

// Options configure a Client.
type Options struct {
	Endpoints []string // URLs of nodes, https://host:port or http://host:port
	// TLS configures https. If it is nil, the client trusts the system's roots and presents no
	// certificate.
	TLS *tls.Config
	// Renewed returns a counter that changes when the certificates or roots of TLS change. The
	// client then replaces its connections. It may be nil.
	Renewed func() uint64
	// Credentials is a folder that Enrol or `tidal certs enrol` has filled. The client uses the
	// certificate in it instead of the option TLS, and renews it automatically. If the folder is
	// not writable, the renewed certificate is kept in memory. Endpoints default to those in the
	// folder.
	Credentials string
	// RenewalFailed is called, possibly from another goroutine, when the certificate in Credentials
	// cannot be renewed or stored. It may be nil.
	RenewalFailed func(error)
	// Timeout limits a whole call, including its retries. Without it, a call fails after
	// DefaultTimeout, but that time starts again whenever a slow upload or download advances.
	Timeout time.Duration
	// Tunnel is for a Dial function that reaches the nodes through a tunnel. The client asks Tunnel
	// to prepare routes to the members, and closes it in Close. It may be nil.
	Tunnel Tunnel
	// Conns is the number of idle connections kept to each node. The default is 64. With Streams,
	// it also limits how many calls fall back to HTTP at a time while a stream is slow to open.
	// Calls with less than 3 s left are exempt from that limit.
	Conns int
	// Once disables retries, for benchmarks. Each call makes one attempt, at the endpoints in turn,
	// and writes get no automatic Idempotency-Key.
	Once bool
	// Direct, with Once, sends row requests over HTTP to the endpoint of the table's owner, which
	// saves a hop.
	Direct bool
	// Streams multiplexes row requests over one connection per node, and sends them directly to the
	// table's owner once that is known. The client uses HTTP for other requests, and if no stream
	// is available.
	Streams bool
	// Choose probes all endpoints before the first call and prefers a ready node. Otherwise they
	// are tried in order.
	Choose bool
	// Follow is for long-running clients. The client prefers a ready node and probes it every
	// second. When necessary, it also fails over to members of the cluster that are not among the
	// endpoints. A client without Follow fails over to such members only if its endpoints come from
	// Credentials, if it has both Choose and Hints, or after one of its endpoints has left the
	// cluster. With Streams, row requests can go to a table's owner in any case, even if the owner
	// is not an endpoint.
	Follow bool
	// Hints stores the members' addresses and the unresponsive endpoints, so that the next client
	// can start with that knowledge. Set it together with Choose. The client uses the stored
	// members when no endpoint is ready. Hints may be nil.
	Hints HintStore
	// Cluster is the cluster id that the nodes must answer with. If it is zero, the client takes
	// the id from Hints or else from the first answer, and switches to the new id after the cluster
	// is recovered or restored.
	Cluster api.ClusterID
	// Changed is called, possibly from another goroutine, before the client switches to the new id
	// of a recovered or restored cluster. It must not wait for any call of this client. It may be
	// nil.
	Changed func(from, to api.ClusterID)
	// Slow is notified, once and from another goroutine, when a call has taken 3 s. It may be nil.
	Slow func(reason string)
	// Dial connects to a node. If it is nil, the client uses TCP.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// Client sends requests to a cluster. It is safe for concurrent use, and an application should
// share one Client and close it at the end.
//
// A call goes to the preferred node first, and moves on to others if that node fails or falls
// silent. A request that may have arrived is repeated only if that is safe. For example, if the
// connection breaks during a Put, the client sends it again with the same Idempotency-Key, and the
// table applies it once. If the call's time runs out first, the error has the code
// api.CodeOutcomeUnknown.
type Client struct {
	endpoints       []string
	o               Options
	pool            atomic.Pointer[pool]
	nodes           *chooser.Chooser
	turns           atomic.Int64 // calls so far, with Options.Once
	streams         *streams     // nil without Options.Streams
	positions       positions
	retries         retryBudget
	slow            sync.Once  // notifies Options.Slow
	owners          ownerCache // for Options.Direct
	dial            dialFunc
	names           *dialer.Dialer // caches the addresses of host names; empty if Options.Dial is set
	firstLookups    sync.Once
	hasFixedTimeout bool     // the caller has set Options.Timeout
	renewer         *renewer // nil without Options.Credentials
}

// dialFunc connects to an address of a node.
type dialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// New returns a client. Connections are opened on demand.
func New(o Options) (*Client, error) { return newClient(o, new(dialer.Dialer)) }

// newClient is New with a given dialer, which it uses unless Options.Dial is set.
func newClient(o Options, names *dialer.Dialer) (*Client, error) {
	dial := o.Dial
	if dial == nil {
		dial = names.DialContext
	}
	fromFolder := len(o.Endpoints) == 0
	var own *renewer
	if o.Credentials != "" {
		var err error
		if own, err = newRenewer(&o, dial); err != nil {
			return nil, err
		}
		dial = own.connect
	}
	if len(o.Endpoints) == 0 {
		return nil, errors.New("no endpoint is configured")
	}
	c := &Client{o: o, dial: dial, names: names, renewer: own, hasFixedTimeout: o.Timeout > 0}
	c.positions.tables = map[string]knownPosition{}
	c.positions.fetches = map[string]chan struct{}{}
	if c.o.Timeout <= 0 {
		c.o.Timeout = DefaultTimeout
	}
	if c.o.Conns <= 0 {
		c.o.Conns = 64
	}
	for _, e := range o.Endpoints {
		checked, err := chooser.CheckEndpoint(e)
		if err != nil {
			return nil, err
		}
		c.endpoints = append(c.endpoints, checked)
	}
	c.pool.Store(c.newPool(0))
	c.nodes = newChooser(c, fromFolder)
	if own != nil {
		own.start(c.nodes.Candidates)
	}
	if o.Streams {
		c.streams = newStreams(c)
	}
	return c, nil
}

// pool holds the connections made with one generation of certificates.
type pool struct {
	http     *http.Client
	unpooled *http.Client // it makes a connection for each request
	serial   uint64       // value of Options.Renewed
}

func (c *Client) newPool(serial uint64) *pool {
	return &pool{serial: serial, http: c.newHTTPClient(true), unpooled: c.newHTTPClient(false)}
}

func (c *Client) newHTTPClient(pooled bool) *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			DialContext:         c.dial,
			TLSClientConfig:     c.tlsConfig(c.o.TLS),
			TLSHandshakeTimeout: maxSilence,
			MaxIdleConnsPerHost: c.o.Conns,
			// This is shorter than the server's idle timeout, so that the server never closes a
			// connection just as a request is sent on it.
			IdleConnTimeout:    90 * time.Second,
			DisableKeepAlives:  !pooled,
			DisableCompression: true, // values are opaque bytes
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// tlsConfig tells the nodes if this client fails no request when it gives up on a connection to a node that restarts,
// so that a roll does not count that connection. The client of the roll itself is one of those.
func (c *Client) tlsConfig(config *tls.Config) *tls.Config {
	hasOtherNodes := len(c.endpoints) > 1 || c.o.Follow
	keepsTrying := c.o.Choose && !c.o.Once && !c.hasFixedTimeout
	if hasOtherNodes || keepsTrying {
		return dialer.MarkAsLosingNoRequest(config)
	}
	return config
}

// currentPool returns the pool for the next request, and replaces it if the certificates changed.
// Requests in flight finish in the old pool.
func (c *Client) currentPool() *pool {
	p := c.pool.Load()
	if c.o.Renewed == nil {
		return p
	}
	serial := c.o.Renewed()
	if serial == p.serial {
		return p
	}
	if next := c.newPool(serial); c.pool.CompareAndSwap(p, next) {
		p.http.CloseIdleConnections()
	}
	return c.pool.Load()
}

// releasePool closes the idle connections of a pool that has been replaced.
func (c *Client) releasePool(p *pool) {
	if p != c.pool.Load() {
		p.http.CloseIdleConnections()
	}
}

// Endpoints returns the URLs that the client tries.
func (c *Client) Endpoints() []string { return slices.Clone(c.nodes.Route()) }

// Close closes idle connections, streams and the tunnel. Calls in flight on a stream are interrupted.
func (c *Client) Close() {
	if c.streams != nil {
		c.streams.close()
	}
	c.nodes.Close()
	if c.renewer != nil {
		c.renewer.close()
	}
	c.pool.Load().http.CloseIdleConnections()
	if c.o.Tunnel != nil {
		c.o.Tunnel.Close()
	}
}
