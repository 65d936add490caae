package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

const (
	configMaps = "/api/v1/namespaces/default/configmaps"
	// metadataOnly keeps the responses small. kube-apiserver reads the whole objects all the same.
	metadataOnly = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
)

// measureKubernetes creates 30,000 objects of 3 KB through kube-apiserver, and lists them in pages.
func measureKubernetes(ctx context.Context, t *trial) error {
	c, err := startEtcdAPI(ctx, t)
	if err != nil {
		return err
	}
	c.close()
	s, err := startAPIServer(ctx, t)
	if err != nil {
		return err
	}
	defer s.web.CloseIdleConnections()
	objects := t.scaled(30_000)
	created, err := load{clients: clients, do: func(ctx context.Context, n int) error {
		body := fmt.Sprintf(`{"metadata":{"name":%q},"binaryData":{"a":%q}}`, rowKey(n), base64.StdEncoding.EncodeToString(randomValue(3000)))
		_, failed := s.call(ctx, http.MethodPost, configMaps, "application/vnd.kubernetes.protobuf", body)
		return failed
	}}.count(ctx, objects)
	if err != nil {
		return err
	}
	t.record("creates a second", created.perSecond(), atLeast(1).times(etcd))
	const lists = 2
	begun := time.Now()
	for range lists {
		if listed, err := s.list(ctx); err != nil {
			return err
		} else if listed < objects {
			return fmt.Errorf("a list has %d of %d objects", listed, objects)
		}
	}
	t.record("listed objects a second", float64(lists*objects)/time.Since(begun).Seconds(), atLeast(1).times(etcd))
	return nil
}

// apiServer is kube-apiserver without a watch cache for the objects, so that lists reach the store.
type apiServer struct {
	url, token string
	web        *http.Client
}

func startAPIServer(ctx context.Context, t *trial) (*apiServer, error) {
	addrs, err := t.freePorts(1)
	if err != nil {
		return nil, err
	}
	s := &apiServer{url: "https://" + addrs[0], token: rand.Text()}
	s.web = &http.Client{Transport: &http.Transport{TLSClientConfig: t.tls.Clone(), ForceAttemptHTTP2: true, DisableCompression: true}}
	if err = os.WriteFile(t.path("tokens"), []byte(s.token+",admin,1,system:masters\n"), 0o600); err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(addrs[0]) // it is a listener's
	own, client := t.nodeFiles(nodes), t.clientFiles()
	_, err = t.spawn("kube-apiserver", t.program("kube-apiserver"),
		"--etcd-servers="+strings.Join(t.urls(), ","), "--etcd-cafile="+client.CA, "--etcd-certfile="+client.Cert, "--etcd-keyfile="+client.Key,
		"--bind-address="+host, "--advertise-address="+host, "--secure-port="+port, "--endpoint-reconciler-type=none",
		"--tls-cert-file="+own.Cert, "--tls-private-key-file="+own.Key, "--token-auth-file="+t.path("tokens"), "--authorization-mode=RBAC",
		"--service-account-issuer=https://localhost", "--service-account-key-file="+own.Cert, "--service-account-signing-key-file="+own.Key,
		"--service-cluster-ip-range=10.96.0.0/24", "--watch-cache-sizes=configmaps#0")
	for _, path := range []string{"/readyz", "/api/v1/namespaces/default"} {
		if err != nil {
			break
		}
		err = t.until(ctx, "kube-apiserver", func(ctx context.Context) error {
			_, failed := s.call(ctx, http.MethodGet, path, "*/*", "")
			return failed
		})
	}
	return s, err
}

func (s *apiServer) call(ctx context.Context, method, path, accept, body string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, s.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + s.token}, "Content-Type": {"application/json"}, "Accept": {accept}}
	return exchange(s.web, req)
}

// list reads all objects in pages of 500, as kubectl does, and returns their number.
func (s *apiServer) list(ctx context.Context) (objects int, err error) {
	for next, more := "", true; more; more = next != "" {
		body, err := s.call(ctx, http.MethodGet, configMaps+"?limit=500&continue="+url.QueryEscape(next), metadataOnly, "")
		if err != nil {
			return 0, err
		}
		var page struct {
			Metadata struct{ Continue string }
			Items    []struct{}
		}
		if err = json.Unmarshal(body, &page); err != nil {
			return 0, err
		}
		objects, next = objects+len(page.Items), page.Metadata.Continue
	}
	return objects, nil
}
