package certs_test

import (
	"crypto/tls"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// denoFetch dials nodes as a program with rustls does: a URL with a client's certificate, and
// more names on the port of the last argument, which a wildcard may cover.
const denoFetch = `
const [dir, url, port, ...names] = Deno.args;
const read = (name) => Deno.readTextFileSync(dir + "/" + name);
const caCerts = [read("bundle.crt")];
const client = Deno.createHttpClient({ caCerts, cert: read("clients/admin/tls.crt"), key: read("clients/admin/tls.key") });
console.log("fetch", (await fetch(url, { client })).status);
for (const hostname of names) {
  const conn = await Deno.startTls(await Deno.connect({ hostname: "127.0.0.1", port: Number(port) }), { hostname, caCerts });
  await conn.handshake();
  console.log("handshake", hostname);
  conn.close();
}
Deno.exit(0);
`

// TestDenoTakesOurCertificates has rustls verify the chain of a node, and that of a pod with wildcard
// names under the root's name constraints.
func TestDenoTakesOurCertificates(t *testing.T) {
	deno := rig.Foreign(t, "deno")
	c := rig.NewCluster(t, rig.Options{Nodes: 1})
	c.StartAll(t)
	pods := filepath.Join(t.TempDir(), "pods")
	if code, out := c.Tidal(t, "certs", "gen", "--dir", pods, "--cluster", "test", "--statefulset", "tidal", "--service", "tidal-peers", "--namespace", "ns", "--nodes", "1"); code != 0 {
		t.Fatalf("exit %d\n%s", code, out)
	}
	leaf := filepath.Join(pods, "nodes", "tidal-0", "tls")
	pair, err := tls.LoadX509KeyPair(leaf+".crt", leaf+".key")
	if err != nil {
		t.Fatal(err)
	}
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS13})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() { _ = http.Serve(l, http.NotFoundHandler()) }()

	script := filepath.Join(t.TempDir(), "fetch.mjs")
	if err = os.WriteFile(script, []byte(denoFetch), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(dir, url string, more ...string) string {
		cmd := exec.CommandContext(t.Context(), deno, append([]string{"run", "--no-remote", "--allow-read", "--allow-net", script, dir, url}, more...)...)
		cmd.Env = append(harness.Environment(), "DENO_DIR="+t.TempDir(), "DENO_NO_UPDATE_CHECK=1", "NO_COLOR=1")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("%s: %v\n%s", url, err, out)
		}
		return string(out)
	}
	if out := run(c.Certs(), "https://"+c.Nodes[0].Listen+"/v1/nodes"); !strings.Contains(out, "fetch 200") {
		t.Error(out)
	}
	port := l.Addr().String()[strings.LastIndexByte(l.Addr().String(), ':')+1:]
	names := []string{"tidal-7.tidal-peers.ns.svc.cluster.local", "tidal-7.tidal-peers.ns", "tidal-peers.ns.svc", "localhost"}
	if out := run(pods, "https://localhost:"+port, append([]string{port}, names...)...); strings.Count(out, "handshake") != len(names) || !strings.Contains(out, "fetch 404") {
		t.Error(out)
	}
}

// etcd admits any certificate of the authority, so an authority must
// sign for only one cluster.
func TestEtcdRefusesOtherClustersAndTakesOurCertificates(t *testing.T) {
	bin := rig.Foreign(t, "etcd")
	dir, ours := genCerts(t)
	other := filepath.Join(t.TempDir(), "other")
	rig.GenerateCerts(t, other, "staging", "a=127.0.0.1")
	ports := rig.FreePorts(t, 2)
	rig.LaunchForeign(t, bin, serverconfig.Etcd{
		Name: "a", Data: filepath.Join(t.TempDir(), "a"), ClientURL: "https://" + ports[0], PeerURL: "https://" + ports[1],
		TLS: harness.Certs(dir).Node("a"),
	}.Args()...)
	list := func(conf *tls.Config) error {
		tr := rig.Transport(conf)
		defer tr.CloseIdleConnections()
		_, err := foreign.PostEtcd(tr, "https://"+ports[0]+"/v3/cluster/member/list", "{}")
		return err
	}
	rig.Eventually(t, 60*time.Second, func() error { return list(ours) })
	theirs := ours.Clone()
	theirs.Certificates = rig.AdminTLS(t, other).Certificates
	if err := list(theirs); err == nil || !strings.Contains(err.Error(), "tls: ") {
		t.Errorf("a client of another cluster: %v", err)
	}
	if err := list(ours); err != nil {
		t.Error(err)
	}
}

// TestBoringSSLTakesOurCertificates covers gRPC for Python and Envoy. After the rotation a client with the former
// bundle verifies the node by the bridge.
func TestBoringSSLTakesOurCertificates(t *testing.T) {
	bssl := rig.Foreign(t, "bssl")
	c := rig.NewCluster(t, rig.Options{Nodes: 1})
	c.StartAll(t)
	bundle, former := filepath.Join(c.Certs(), "bundle.crt"), filepath.Join(t.TempDir(), "bundle.crt")
	roots, err := os.ReadFile(bundle)
	if err != nil {
		t.Fatal(err)
	}
	if err = os.WriteFile(former, roots, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, step := range [][]string{{"certs", "check"}, {"certs", "auto", "on", "--dir", c.Certs()}, {"certs", "rotate", "--dir", c.Certs()}} {
		if code, out := c.Tidal(t, c.AsAdmin(step...)...); code != 0 {
			t.Fatalf("%v: exit %d\n%s", step, code, out)
		}
		for _, trusted := range []string{bundle, former} {
			out, _ := exec.CommandContext(t.Context(), bssl, "client", "-connect", c.Nodes[0].Listen, "-root-certs", trusted).CombinedOutput()
			if !strings.Contains(string(out), "Connected.") {
				t.Errorf("after %v, with %s:\n%s", step, trusted, out)
			}
		}
	}
}
