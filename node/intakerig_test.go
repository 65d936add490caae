package node_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/proto"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/sleep"
	"tidal/pki"
)

const (
	intakeTable = "etcd"
	intakeRows  = "/v1/tables/" + intakeTable + "/rows/"
	storedKey   = "stored" // has a value of 1 MiB
)

// intakeRig is a node with TLS in virtual time. All its clients are the same writer, and use the same table.
type intakeRig struct {
	etcdNode

	listener *inmemory.Port
}

func startIntakeRig(t *testing.T) intakeRig {
	t.Helper()
	c := newTestCluster(t)
	g := intakeRig{etcdNode{testCluster: c}, inmemory.NewPort("127.0.0.1", 1)}
	c.ports["a"] = g.listener.Addr().String()
	c.log = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError}))
	c.disk = vfs.NewMem()
	c.listen = func(context.Context, string, string) (net.Listener, error) { return g.listener, nil }
	link := g.newLink(quickRate)
	c.dial = func(*testCluster, string) func(context.Context, string, string) (net.Conn, error) { return link.dial }
	c.secureBy(pki.Plan{Cluster: "test", Clients: []pki.Client{{Name: "writer", Role: "writer"}}})
	c.web = &http.Client{Transport: &http.Transport{TLSClientConfig: g.keys("admin").NodeTLS(""), DialContext: link.dial}}
	c.startWith("a", func(cfg *config.Config) { cfg.Disk.Ballast = "1MiB" })
	c.ready("a")
	c.openAccess()
	g.mustPut("/v1/tables/"+intakeTable, []byte(`{"history":"1h"}`))
	g.mustPut(intakeRows+storedKey, make([]byte, api.MaxValue))
	return g
}

func (g intakeRig) mustPut(path string, body []byte) {
	if code, answer, _ := g.do(http.MethodPut, "a", path, body); code/100 != 2 {
		g.t.Fatalf("PUT %s: %d %s", path, code, answer)
	}
}

// held returns the bytes that the node counts for requests and answers.
func (g intakeRig) held() int { return int(g.metric("a", "tidal_body_bytes")) }

// patience returns a context that ends after a time. It has no deadline, which the node would learn.
func (g intakeRig) patience(limit time.Duration) context.Context {
	ctx, cancel := context.WithCancelCause(g.t.Context())
	time.AfterFunc(limit, func() { cancel(fmt.Errorf("no answer within %v", limit)) })
	return ctx
}

// connect returns clients that have made a first call.
func (g intakeRig) connect(p intakeProtocol, link *pacedLink, count int) (clients []rowCaller) {
	for range count {
		c := p.newCaller(g, link)
		g.must(c.put(g.patience(time.Minute), "small", []byte("v")))
		clients = append(clients, c)
	}
	return clients
}

// pacedLink leads to the node, and limits the rate of each connection. The node's writes wait for the link. A client's
// writes are buffered instead: net/http holds a mutex during them, and a wait for a mutex stops virtual time.
type pacedLink struct {
	rate  atomic.Int64 // bytes a second
	dials atomic.Int64
	dial  func(ctx context.Context, network, address string) (net.Conn, error)
	cut   context.CancelFunc
}

func (g intakeRig) newLink(rate int64) *pacedLink {
	intact, cut := context.WithCancel(g.t.Context())
	link := &pacedLink{cut: cut}
	link.rate.Store(rate)
	link.dial = func(ctx context.Context, _, address string) (net.Conn, error) {
		link.dials.Add(1)
		toNode, err := g.listener.Dial(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		open, reset := context.WithCancel(intact)
		context.AfterFunc(open, func() { _ = toNode.Close() })
		network := inmemory.NewNetwork()
		entrance := network.Listen(address)
		go func() { // synctest waits for the relays
			toClient, _ := entrance.Accept() // never fails
			context.AfterFunc(open, func() { _ = toClient.Close() })
			go link.relay(open, toNode, toClient)
			link.relay(open, toClient, toNode)
		}()
		conn, err := network.DialFrom("127.0.0.1")(context.WithoutCancel(ctx), "tcp", address)
		return resettingConn{conn, reset}, err
	}
	return link
}

// resettingConn discards the bytes in flight when it is closed, as a TCP reset does.
type resettingConn struct {
	net.Conn

	reset context.CancelFunc
}

func (c resettingConn) Close() error {
	c.reset()
	return c.Conn.Close()
}

// relay pauses once for each 32 KiB. A TLS handshake must take no time, because the node waits for it on a mutex.
func (l *pacedLink) relay(ctx context.Context, to, from net.Conn) {
	defer to.Close()
	part := make([]byte, 32<<10)
	for {
		n, err := io.CopyBuffer(to, io.LimitReader(from, int64(len(part))), part)
		if err != nil || n < int64(len(part)) {
			return
		}
		if !sleep.For(ctx, time.Duration(n)*time.Second/time.Duration(l.rate.Load())) {
			return
		}
	}
}

// rowCaller is a client that never repeats a call.
type rowCaller struct {
	put func(ctx context.Context, key string, value []byte) error
	get func(ctx context.Context, key string) (answerBytes int, err error)
}

type intakeProtocol struct {
	name        string
	multiplexes bool // otherwise each open call has its own connection
	newCaller   func(intakeRig, *pacedLink) rowCaller
}

func intakeProtocols() []intakeProtocol {
	return []intakeProtocol{
		{"http1", false, func(g intakeRig, link *pacedLink) rowCaller { return g.webClient(link, 1).rows() }},
		{"http2", true, func(g intakeRig, link *pacedLink) rowCaller { return g.webClient(link, 2).rows() }},
		{"stream", true, intakeRig.streamCaller},
		{"gateway", false, func(g intakeRig, link *pacedLink) rowCaller { return g.webClient(link, 1).gateway() }},
		{"grpc-go", true, intakeRig.grpcCaller},
		{"grpc-shared", true, func(g intakeRig, link *pacedLink) rowCaller { return g.webClient(link, 2).grpc() }},
		{"proxy-route", false, intakeRig.proxyCaller},
	}
}

func (g intakeRig) writerTLS() *tls.Config {
	conf := g.keys("writer").NodeTLS("")
	conf.NextProtos = nil
	return conf
}

func (g intakeRig) goClient(link *pacedLink, streams bool) *client.Client {
	c, err := client.New(client.Options{
		Endpoints: []string{g.url("a")}, TLS: g.writerTLS(), Dial: link.dial, Streams: streams, Once: true, Timeout: time.Hour,
	})
	g.must(err)
	g.t.Cleanup(c.Close)
	return c
}

func (g intakeRig) streamCaller(link *pacedLink) rowCaller {
	c := g.goClient(link, true)
	return rowCaller{
		put: func(ctx context.Context, key string, value []byte) error {
			_, err := c.Put(ctx, intakeTable, key, value, client.WriteOptions{})
			return err
		},
		get: func(ctx context.Context, key string) (int, error) {
			row, err := c.Get(ctx, intakeTable, key, client.ReadOptions{})
			return len(row.Value), err
		},
	}
}

func (g intakeRig) proxyCaller(link *pacedLink) rowCaller {
	c := g.goClient(link, false)
	send := func(ctx context.Context, req *api.Request) (*api.Response, error) {
		req.Table = intakeTable
		req.Deadline = time.Now().Add(api.Patience)
		_, _ = rand.Read(req.ID[:]) // never fails
		return c.Proxy(ctx, req)
	}
	return rowCaller{
		put: func(ctx context.Context, key string, value []byte) error {
			_, err := send(ctx, &api.Request{Op: api.OpPut, Key: key, Value: value})
			return err
		},
		get: func(ctx context.Context, key string) (int, error) {
			resp, err := send(ctx, &api.Request{Op: api.OpGet, Key: key})
			if err != nil {
				return 0, err
			}
			return len(resp.Value), nil
		},
	}
}

func (g intakeRig) grpcCaller(link *pacedLink) rowCaller {
	dial := func(ctx context.Context, address string) (net.Conn, error) { return link.dial(ctx, "tcp", address) }
	conn, err := grpc.NewClient("passthrough:///"+g.ports["a"], grpc.WithContextDialer(dial), grpc.WithTransportCredentials(credentials.NewTLS(g.writerTLS())))
	g.must(err)
	g.t.Cleanup(func() { _ = conn.Close() })
	rows := pb.NewKVClient(conn)
	return rowCaller{
		put: func(ctx context.Context, key string, value []byte) error {
			_, err := rows.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: value})
			return err
		},
		get: func(ctx context.Context, key string) (int, error) {
			resp, err := rows.Range(ctx, &pb.RangeRequest{Key: []byte(key)})
			return proto.Size(resp), err
		},
	}
}

// webClient is a client of net/http. With version 2 it offers both h2 and http/1.1.
type webClient struct {
	transport *http.Transport
	url       string
	version   int
}

func (g intakeRig) webClient(link *pacedLink, version int) webClient {
	return webClient{&http.Transport{TLSClientConfig: g.writerTLS(), DialContext: link.dial, ForceAttemptHTTP2: version == 2}, g.url("a"), version}
}

// send returns the size of a successful answer.
func (w webClient) send(ctx context.Context, method, path, contentType string, body []byte) (int, error) {
	req, err := http.NewRequestWithContext(ctx, method, w.url+path, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	req.Header.Set("Content-Type", contentType)
	res, err := w.transport.RoundTrip(req)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()
	if res.StatusCode/100 != 2 || res.ProtoMajor != w.version {
		text, _ := io.ReadAll(res.Body)
		return 0, fmt.Errorf("%s %s: %.200s", res.Proto, res.Status, bytes.TrimSpace(text))
	}
	size, err := io.Copy(io.Discard, res.Body)
	if err == nil && contentType == "application/grpc" && res.Trailer.Get("Grpc-Status") != "0" {
		return 0, fmt.Errorf("gRPC: %s%s", res.Header.Get("Grpc-Message"), res.Trailer.Get("Grpc-Message"))
	}
	return int(size), err
}

func (w webClient) rows() rowCaller {
	return rowCaller{
		put: func(ctx context.Context, key string, value []byte) error {
			_, err := w.send(ctx, http.MethodPut, intakeRows+key, "application/octet-stream", value)
			return err
		},
		get: func(ctx context.Context, key string) (int, error) {
			return w.send(ctx, http.MethodGet, intakeRows+key, "", nil)
		},
	}
}

func (w webClient) gateway() rowCaller {
	encode := base64.StdEncoding.EncodeToString
	return rowCaller{
		put: func(ctx context.Context, key string, value []byte) error {
			body := fmt.Appendf(nil, `{"key":"%s","value":"%s"}`, encode([]byte(key)), encode(value))
			_, err := w.send(ctx, http.MethodPost, "/v3/kv/put", "application/json", body)
			return err
		},
		get: func(ctx context.Context, key string) (int, error) {
			body := fmt.Appendf(nil, `{"key":"%s"}`, encode([]byte(key)))
			return w.send(ctx, http.MethodPost, "/v3/kv/range", "application/json", body)
		},
	}
}

func (w webClient) grpc() rowCaller {
	call := func(ctx context.Context, method string, request proto.Message) (int, error) {
		prefix := binary.BigEndian.AppendUint32([]byte{0}, uint32(proto.Size(request)))
		body, err := proto.MarshalOptions{}.MarshalAppend(prefix, request)
		if err != nil {
			return 0, err
		}
		return w.send(ctx, http.MethodPost, "/etcdserverpb.KV/"+method, "application/grpc", body)
	}
	return rowCaller{
		put: func(ctx context.Context, key string, value []byte) error {
			_, err := call(ctx, "Put", &pb.PutRequest{Key: []byte(key), Value: value})
			return err
		},
		get: func(ctx context.Context, key string) (int, error) {
			return call(ctx, "Range", &pb.RangeRequest{Key: []byte(key)})
		},
	}
}
