package load_test

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	honestClient = "app" // a writer, because an admin has a reserve
	listedRows   = 40    // of 1 MB each
)

// nginxConfig takes the address of nginx and of a node, and a client's certificate and key. A single process leaves no
// worker behind when it is killed.
const nginxConfig = `daemon off;
master_process off;
pid nginx.pid;
events {}
http {
	access_log off;
	client_body_temp_path temp;
	fastcgi_temp_path temp;
	proxy_temp_path temp;
	scgi_temp_path temp;
	uwsgi_temp_path temp;
	client_max_body_size 2m;
	server {
		listen %s http2;
		location / {
			grpc_pass grpcs://%s;
			grpc_ssl_protocols TLSv1.3;
			grpc_ssl_certificate %q;
			grpc_ssl_certificate_key %q;
		}
	}
}
`

// kvCluster is three nodes of tidal or of etcd, which serve gRPC with mutual TLS.
type kvCluster []endpoint

type endpoint struct {
	address string
	client  harness.Files // zero: plaintext
}

func startTidalKV(t *testing.T) (c *rig.Cluster, nodes kvCluster) {
	t.Helper()
	c = rig.NewCluster(t, rig.Options{Direct: true})
	c.StartAll(t)
	issueClient(t, c, honestClient, "writer")
	c.Admin(t, 0, "access grant "+honestClient+"=writer --table etcd")
	if answer := c.Must(t, 0, http.MethodPut, "/v1/tables/etcd", `{"history":"1h"}`, nil); answer.Status/100 != 2 {
		t.Fatalf("create the table: %v", answer)
	}
	for _, n := range c.Nodes {
		nodes = append(nodes, endpoint{n.Listen, harness.Certs(c.Certs()).Client(honestClient)})
	}
	nodes.awaitService(t)
	return c, nodes
}

// startEtcdKV starts a member for each node of c, with that node's certificate.
func startEtcdKV(t *testing.T, program string, c *rig.Cluster) (nodes kvCluster) {
	t.Helper()
	certs := harness.Certs(c.Certs())
	peers := rig.FreePorts(t, len(c.Nodes))
	var members []string
	for i, n := range c.Nodes {
		members = append(members, n.ID+"=https://"+peers[i])
	}
	for i, n := range c.Nodes {
		ports := rig.FreePorts(t, 2)
		member := serverconfig.Etcd{
			Name: n.ID, Data: t.TempDir(), Members: members, TLS: certs.Node(n.ID),
			ClientURL: "https://" + ports[0], HTTPURL: "https://" + ports[1], PeerURL: "https://" + peers[i],
		}
		rig.LaunchForeign(t, program, append(member.Args(), "--log-level", "error")...)
		nodes = append(nodes, endpoint{ports[0], certs.Client(honestClient)})
	}
	nodes.awaitService(t)
	return nodes
}

func (c kvCluster) awaitService(t *testing.T) {
	t.Helper()
	for _, node := range c {
		node.mustPut(t, []byte("ready"), nil)
	}
}

func listedKey(i int) []byte { return fmt.Appendf(nil, "listed/%02d", i) }

func (c kvCluster) storeListedRows(t *testing.T) {
	t.Helper()
	for i := range listedRows {
		c[0].mustPut(t, listedKey(i), noise(1_000_000))
	}
}

func (c kvCluster) allNodes(*testing.T) []endpoint  { return c }
func (c kvCluster) firstNode(*testing.T) []endpoint { return c[:1] }

// behindDelay returns a route to the first node that takes 80 ms each way.
func (c kvCluster) behindDelay(t *testing.T) []endpoint {
	t.Helper()
	relay := rig.NewProxy(t, "127.0.0.1:0", c[0].address, rig.FarDelay)
	return []endpoint{{relay.Addr(), c[0].client}}
}

func (c kvCluster) behindNginx(t *testing.T) []endpoint {
	t.Helper()
	nginx := endpoint{address: rig.FreePorts(t, 1)[0]}
	file := filepath.Join(t.TempDir(), "nginx.conf")
	config := fmt.Appendf(nil, nginxConfig, nginx.address, c[0].address, c[0].client.Cert, c[0].client.Key)
	if err := os.WriteFile(file, config, 0o600); err != nil {
		t.Fatal(err)
	}
	rig.LaunchForeign(t, rig.Foreign(t, "nginx"), "-p", filepath.Dir(file), "-c", file, "-e", "stderr")
	nginx.mustPut(t, []byte("ready"), nil)
	return []endpoint{nginx}
}

// mustPut repeats a put until it succeeds.
func (e endpoint) mustPut(t *testing.T, key, value []byte) {
	t.Helper()
	rows := e.connect(t, 0)
	ctx, cancel := context.WithTimeout(t.Context(), rig.Patience)
	defer cancel()
	rig.Eventually(t, rig.Patience, func() error {
		_, err := rows.Put(ctx, &pb.PutRequest{Key: key, Value: value})
		return err
	})
}

// connect returns a client with a connection of its own, and with the call options of etcd's client. A rate of 0 is unlimited.
func (e endpoint) connect(t *testing.T, rate int) pb.KVClient {
	t.Helper()
	security := insecure.NewCredentials()
	if e.client != (harness.Files{}) {
		conf, err := e.client.ClientTLS()
		if err != nil {
			t.Fatal(err)
		}
		security = credentials.NewTLS(conf)
	}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil || rate == 0 {
			return conn, err
		}
		return pacedConn{conn, time.Second / time.Duration(rate)}, nil
	}
	conn, err := grpc.NewClient("passthrough:///"+e.address, grpc.WithTransportCredentials(security), grpc.WithContextDialer(dial),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return pb.NewKVClient(conn)
}

// pacedConn sends and reads at a steady rate, a TLS record at a time.
type pacedConn struct {
	net.Conn

	perByte time.Duration
}

func (c pacedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), 16<<10)])
	rig.Pause(time.Duration(n) * c.perByte)
	return n, err
}

func (c pacedConn) Write(p []byte) (int, error) {
	rig.Pause(time.Duration(len(p)) * c.perByte)
	return c.Conn.Write(p)
}
