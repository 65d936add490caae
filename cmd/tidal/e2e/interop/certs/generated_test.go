package certs_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// genCerts makes certificates for nodes a, b and c with the command of the docs.
func genCerts(t *testing.T) (dir string, client *tls.Config) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "certs")
	rig.GenerateCerts(t, dir, "prod", "a=127.0.0.1", "b=127.0.0.1", "c=127.0.0.1")
	return dir, rig.AdminTLS(t, dir)
}

// TestEtcdTakesOurCertificates runs three etcd members on certificates of `certs
// gen`, with mutual TLS between them and for clients, as docs/reference/certificates.md shows.
func TestEtcdTakesOurCertificates(t *testing.T) {
	bin := rig.Foreign(t, "etcd")
	dir, client := genCerts(t)
	ports := rig.FreePorts(t, 6)
	ids := []string{"a", "b", "c"}
	var members []string
	for i, id := range ids {
		members = append(members, id+"=https://"+ports[3+i])
	}
	for i, id := range ids {
		rig.LaunchForeign(t, bin, serverconfig.Etcd{
			Name: id, Data: filepath.Join(t.TempDir(), id), ClientURL: "https://" + ports[i], PeerURL: "https://" + ports[3+i],
			Members: members, TLS: harness.Certs(dir).Node(id),
		}.Args()...)
	}
	post := func(i int, path, body string) ([]byte, error) {
		tr := rig.Transport(client)
		defer tr.CloseIdleConnections()
		return foreign.PostEtcd(tr, "https://"+ports[i]+path, body)
	}
	key, value := base64.StdEncoding.EncodeToString([]byte("k")), base64.StdEncoding.EncodeToString([]byte("v"))
	for i := range ids {
		rig.Eventually(t, 60*time.Second, func() error {
			_, err := post(i, "/v3/kv/put", fmt.Sprintf(`{"key":%q,"value":%q}`, key, value))
			return err
		})
		b, err := post((i+1)%3, "/v3/kv/range", fmt.Sprintf(`{"key":%q}`, key))
		if err != nil || !bytes.Contains(b, []byte(value)) {
			t.Errorf("read on another member: %s, %v", b, err)
		}
	}
	b, err := post(0, "/v3/cluster/member/list", "{}")
	var list struct{ Members []struct{ Name string } }
	if err != nil || json.Unmarshal(b, &list) != nil || len(list.Members) != 3 {
		t.Errorf("members: %s, %v", b, err)
	}
	client = client.Clone()
	client.Certificates = nil
	if b, err := post(0, "/v3/kv/range", fmt.Sprintf(`{"key":%q}`, key)); err == nil {
		t.Errorf("without a certificate: %s", b)
	}
}

// TestNATSTakesOurCertificates does the same with three nats-servers.
func TestNATSTakesOurCertificates(t *testing.T) {
	bin := rig.Foreign(t, "nats-server")
	dir, client := genCerts(t)
	ports := rig.FreePorts(t, 9)
	for i, id := range []string{"a", "b", "c"} {
		secure := serverconfig.NATSTLS{Files: harness.Certs(dir).Node(id)}
		server := serverconfig.NATS{
			Name: id, ClientAddress: ports[i], MonitorAddress: ports[6+i], RouteAddress: ports[3+i], Routes: ports[3:6],
			ClientTLS: secure, RouteTLS: secure,
		}
		conf := filepath.Join(t.TempDir(), "nats.conf")
		foreign.WriteFile(t, conf, server.File(), 0o600)
		rig.LaunchForeign(t, bin, "-c", conf)
	}
	for i := range 3 {
		rig.Eventually(t, 60*time.Second, func() error { return natsPeers(ports[6+i]) })
	}
	sub, r, err := natsDial(ports[0], client)
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Close()
	_, _ = io.WriteString(sub, "SUB hello 1\r\nPING\r\n")
	if line, readErr := r.ReadString('\n'); readErr != nil || line != "PONG\r\n" {
		t.Fatalf("%q, %v", line, readErr)
	}
	pub, _, err := natsDial(ports[1], client)
	if err != nil {
		t.Fatal(err)
	}
	defer pub.Close()
	rig.Eventually(t, rig.Patience, func() error { // the subscription takes time to propagate
		_, _ = io.WriteString(pub, "PUB hello 2\r\nhi\r\n")
		if err := sub.SetReadDeadline(time.Now().Add(200 * time.Millisecond)); err != nil {
			return err
		}
		line, err := r.ReadString('\n')
		if err == nil && !strings.HasPrefix(line, "MSG hello 1 2") {
			err = fmt.Errorf("%q", line)
		}
		return err
	})
	client = client.Clone()
	client.Certificates = nil
	if c, _, err := natsDial(ports[0], client); err == nil {
		c.Close()
		t.Error("a client without a certificate is admitted")
	}
}

// natsPeers is an error unless a server has routes to both others.
func natsPeers(monitor string) error {
	res, err := http.Get("http://" + monitor + "/routez")
	if err != nil {
		return err
	}
	defer res.Body.Close()
	var r struct {
		Routes []struct {
			RemoteName string `json:"remote_name"`
		} `json:"routes"`
	}
	if err = json.NewDecoder(res.Body).Decode(&r); err != nil {
		return err
	}
	peers := map[string]bool{}
	for _, one := range r.Routes {
		peers[one.RemoteName] = true
	}
	if len(peers) != 2 {
		return fmt.Errorf("routes to %v", peers)
	}
	return nil
}

// natsDial connects as a client: the server speaks first, in the clear.
func natsDial(address string, conf *tls.Config) (net.Conn, *bufio.Reader, error) {
	raw, err := net.DialTimeout("tcp", address, 5*time.Second)
	if err != nil {
		return nil, nil, err
	}
	if err = raw.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		return nil, nil, err
	}
	info := make([]byte, 0, 4096)
	for one := make([]byte, 1); !bytes.HasSuffix(info, []byte("\r\n")); info = append(info, one[0]) {
		if _, err = raw.Read(one); err != nil {
			return nil, nil, err
		}
	}
	conf = conf.Clone()
	conf.ServerName = "127.0.0.1"
	c := tls.Client(raw, conf)
	_, err = io.WriteString(c, "CONNECT {\"verbose\":false,\"pedantic\":false}\r\nPING\r\n")
	r := bufio.NewReader(c)
	for err == nil {
		var line string
		if line, err = r.ReadString('\n'); line == "PONG\r\n" {
			return c, r, c.SetDeadline(time.Time{})
		}
	}
	_ = raw.Close()
	return nil, nil, fmt.Errorf("no PONG: %w", err)
}
