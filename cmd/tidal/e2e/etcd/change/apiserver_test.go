package change_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/etcd/fleet"
)

const configMaps = "/api/v1/namespaces/default/configmaps"

// apiServer creates ConfigMaps through kube-apiserver, with plain HTTP requests that are never repeated.
type apiServer struct {
	url, token string
	web        *http.Client
}

func startAPIServer(t *testing.T, site *fleet.Site, flags ...string) apiServer {
	t.Helper()
	address, own, etcd := fleet.Address(t), site.ServerFiles(), site.ClientFiles()
	s := apiServer{url: "https://" + address, token: rand.Text()}
	s.web = &http.Client{Transport: &http.Transport{TLSClientConfig: site.ClientTLS(), ForceAttemptHTTP2: true}}
	tokens := filepath.Join(site.Dir, "tokens")
	fleet.Must(t, os.WriteFile(tokens, []byte(s.token+",admin,1,system:masters\n"), 0o600))
	host, port, err := net.SplitHostPort(address)
	fleet.Must(t, err)
	args := []string{
		fleet.Tool(t, "kube-apiserver"),
		"--etcd-servers=" + strings.Join(site.AllURLs(), ","), "--etcd-cafile=" + etcd.CA, "--etcd-certfile=" + etcd.Cert, "--etcd-keyfile=" + etcd.Key,
		"--bind-address=" + host, "--advertise-address=" + host, "--secure-port=" + port, "--endpoint-reconciler-type=none",
		"--tls-cert-file=" + own.Cert, "--tls-private-key-file=" + own.Key, "--token-auth-file=" + tokens, "--authorization-mode=RBAC",
		"--service-account-issuer=https://localhost", "--service-account-key-file=" + own.Cert, "--service-account-signing-key-file=" + own.Key,
		"--service-cluster-ip-range=10.96.0.0/24",
	}
	p := fleet.NewProcess(t, site.Dir, "kube-apiserver", append(args, flags...)...)
	p.Start()
	for _, path := range []string{"/readyz", "/api/v1/namespaces/default"} {
		p.Await(path+" of kube-apiserver", func(ctx context.Context) error { return s.call(ctx, http.MethodGet, path, "", nil) })
	}
	return s
}

// open returns the body of a successful response.
func (s apiServer) open(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, s.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + s.token}, "Content-Type": {"application/json"}}
	resp, err := s.web.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= http.StatusMultipleChoices {
		defer resp.Body.Close()
		var status struct{ Message string }
		_ = json.NewDecoder(resp.Body).Decode(&status) // a probe answers with plain text
		return nil, fmt.Errorf("%s: %s", resp.Status, status.Message)
	}
	return resp.Body, nil
}

// object has the fields of Kubernetes' objects, lists and errors that the test reads.
type object struct {
	Metadata struct{ Name, ResourceVersion string }
	Message  string
}

func (s apiServer) call(ctx context.Context, method, path, body string, into *object) error {
	answer, err := s.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer answer.Close()
	if into != nil {
		return json.NewDecoder(answer).Decode(into)
	}
	_, err = io.Copy(io.Discard, answer)
	return err
}

func (s apiServer) create(ctx context.Context, name string) error {
	return s.call(ctx, http.MethodPost, configMaps, fmt.Sprintf(`{"metadata":{"name":%q},"data":{"a":"b"}}`, name), nil)
}

func (s apiServer) watch(ctx context.Context) (func(func(string)) error, error) {
	var list object
	if err := s.call(ctx, http.MethodGet, configMaps, "", &list); err != nil {
		return nil, err
	}
	stream, err := s.open(ctx, http.MethodGet, configMaps+"?watch=true&resourceVersion="+list.Metadata.ResourceVersion, "")
	if err != nil {
		return nil, err
	}
	return func(seen func(string)) error {
		defer stream.Close()
		for events := json.NewDecoder(stream); ; {
			var e struct {
				Type   string
				Object object
			}
			if err := events.Decode(&e); err != nil {
				return err
			}
			if e.Type == "ERROR" {
				return fmt.Errorf("an error event: %s", e.Object.Message)
			}
			seen(e.Object.Metadata.Name)
		}
	}, nil
}
