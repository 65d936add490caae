package faults_test

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/node/client"
)

// entrances are a `tidal proxy` that was given the founders, and a load balancer of all nodes.
type entrances struct {
	balancer *rig.LoadBalancer
	haproxy  *rig.HAProxy // nil unless the circumstances ask for it
	proxy    *rig.Background
	address  string      // of the proxy
	etcd     etcdLibrary // through the proxy
}

func (k *nemesis) newEntrances(t *testing.T) *entrances {
	t.Helper()
	e := &entrances{balancer: k.NewLoadBalancer(t), address: rig.FreePorts(t, 1)[0]}
	if k.circumstances.haproxy {
		e.haproxy = k.NewHAProxy(t, "../../../../examples/haproxy/haproxy.cfg")
	}
	dir := t.TempDir()
	k.CopyLeaf(t, "clients/"+appClient, dir)
	args := []string{"proxy", "--listen", e.address, "--dir", dir}
	for _, url := range k.founderURLs(0) {
		args = append(args, "--endpoint", url)
	}
	e.proxy = rig.StartBackground(t, k.Command(t, args...))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("end of the proxy's log:\n%s", harness.LastLines(e.proxy.Output(), 20))
		}
	})
	cl := openClient(t, &client.Options{Endpoints: []string{"http://" + e.address}, Once: true})
	rig.Eventually(t, rig.Patience, func() error {
		_, err := cl.Put(t.Context(), appTable, appProbe, nil, client.WriteOptions{})
		return err
	})
	conn, err := grpc.NewClient(e.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	e.etcd = etcdLibrary{conn}
	return e
}

// founderURLs returns the founders' endpoints, beginning with one of them.
func (k *nemesis) founderURLs(first int) []string {
	var urls []string
	for _, n := range k.Founders() {
		urls = append(urls, k.Scheme()+n.Address())
	}
	return slices.Concat(urls[first:], urls[:first])
}

func openClient(t *testing.T, o *client.Options) *client.Client {
	t.Helper()
	cl, err := client.New(*o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

// newApplications returns one application for each way to the cluster. first is the first endpoint of the Go clients.
func (k *nemesis) newApplications(t *testing.T, e *entrances, first int, table api.TableID) []*application {
	t.Helper()
	conf, err := harness.Certs(k.Certs()).Client(appClient).ClientTLS()
	if err != nil {
		t.Fatal(err)
	}
	plain := openClient(t, &client.Options{Endpoints: k.founderURLs(first), TLS: conf})
	streams := openClient(t, &client.Options{Endpoints: k.founderURLs(first), TLS: conf, Streams: true})
	balanced := openClient(t, &client.Options{Endpoints: []string{k.Scheme() + e.balancer.Addr()}, TLS: conf, Dial: e.balancer.Dial})
	proxied := openClient(t, &client.Options{Endpoints: []string{"http://" + e.address}, Once: true})
	byProxy := []*application{
		{name: "HTTP by proxy", library: goLibrary{proxied, table}},
		{name: "etcd by proxy", library: e.etcd},
	}
	if k.circumstances.slowLinks {
		return byProxy
	}
	direct := []*application{
		{name: "Go", library: goLibrary{plain, table}},
		{name: "Go with streams", library: goLibrary{streams, table}},
		{name: "Go by load balancer", library: goLibrary{balanced, table}},
	}
	if h := e.haproxy; h != nil {
		cl := openClient(t, &client.Options{Endpoints: []string{k.Scheme() + h.Addr()}, TLS: conf, Dial: h.Dial, Streams: true})
		direct = append(direct, &application{name: "streams by HAProxy", library: goLibrary{cl, table}})
	}
	return slices.Concat(direct, byProxy)
}

// nodeOfProxy returns the node that a new proxy uses. It writes a large value, and asks the kernel which connection took it.
func (k *nemesis) nodeOfProxy(t *testing.T, e *entrances) int {
	t.Helper()
	const large = 100_000
	_, err := e.etcd.call(t.Context(), "large", asked{kind: actPut, value: strings.Repeat("x", large)})
	if err != nil {
		t.Fatal(err)
	}
	counter := regexp.MustCompile(fmt.Sprintf(`pid=%d,.*\n.*bytes_acked:(\d+)`, e.proxy.Cmd.Process.Pid))
	for i, n := range k.Founders() {
		sockets, err := harness.Output(t.Context(), "ss", "--tcp", "--numeric", "--info", "--processes", "dst", n.Listen)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range counter.FindAllStringSubmatch(sockets, -1) {
			if sent, _ := strconv.Atoi(match[1]); sent > large {
				return i
			}
		}
	}
	t.Fatal("no connection of the proxy has taken its write")
	return 0
}
