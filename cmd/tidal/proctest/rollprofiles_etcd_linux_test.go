package proctest_test

import (
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// startEtcd starts three members with mutual TLS.
func startEtcd(t *testing.T) *foreignSystem {
	t.Helper()
	bin := foreign(t, "etcd")
	c, ports := newServices(t, "etcd", 3), portsOf(t, 2)
	var members []string
	for _, s := range c.all {
		members = append(members, s.id+"=https://"+net.JoinHostPort(s.host, ports[1]))
	}
	for _, s := range c.all {
		ca, cert, key := c.files(s)
		clients, peers := "https://"+net.JoinHostPort(s.host, ports[0]), "https://"+net.JoinHostPort(s.host, ports[1])
		c.launch(t, s, bin, "--name", s.id, "--data-dir", filepath.Join(c.dir, s.id), "--initial-cluster", strings.Join(members, ","),
			"--listen-client-urls", clients, "--advertise-client-urls", clients, "--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
			"--trusted-ca-file", ca, "--client-cert-auth", "--cert-file", cert, "--key-file", key,
			"--peer-trusted-ca-file", ca, "--peer-client-cert-auth", "--peer-cert-file", cert, "--peer-key-file", key)
	}
	return &foreignSystem{
		services: c, flags: []string{"--set", "port=" + ports[0]},
		ready: func(s *service) error { return c.https(http.MethodGet, s.host+":"+ports[0]+"/health", "") },
		client: func(n int) foreignClient {
			return &etcdWriter{services: c, port: ports[0], at: n, transport: transport(c.tls)}
		},
	}
}

// etcdWriter puts a key through the JSON gateway.
type etcdWriter struct {
	*services

	port      string
	at        int
	transport *http.Transport
}

func (w *etcdWriter) write() (err error) {
	for range w.all {
		_, err = postEtcd(w.transport, "https://"+net.JoinHostPort(w.all[w.at].host, w.port)+"/v3/kv/put", `{"key":"YQ==","value":"YQ=="}`)
		if err == nil {
			break
		}
		w.at = (w.at + 1) % len(w.all)
		if !errors.Is(err, syscall.ECONNREFUSED) {
			break
		}
	}
	return err
}

func (w *etcdWriter) close() { w.transport.CloseIdleConnections() }
