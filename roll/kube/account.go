package kube

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"

	"tidal/node/kit/files"
	"tidal/roll/remote"
)

const (
	accountDir = "/var/run/secrets/kubernetes.io/serviceaccount"
	maxObject  = 4 << 20 // the size limit of a response, in bytes
)

// account calls the API server from inside a pod.
type account struct {
	server string // the URL of the API server
	dir    string // the folder with the files token and ca.crt
}

func (a account) get(ctx context.Context, o object) ([]byte, error) {
	return a.call(ctx, http.MethodGet, o, "")
}

func (a account) mayDelete(ctx context.Context, o object) error {
	_, err := a.call(ctx, http.MethodDelete, o, "?dryRun=All")
	return err
}

func (a account) delete(ctx context.Context, o object) error {
	if _, err := a.call(ctx, http.MethodDelete, o, ""); err != nil {
		return &remote.CommandError{Command: "delete " + o.String(), Err: err}
	}
	return nil
}

// maxCredential is the size limit of the service account's files, token and ca.crt, in bytes.
const maxCredential = 4 << 20

// call sends a request about a pod to the API server. It reads the token each time, because the
// kubelet rotates it.
func (a account) call(ctx context.Context, method string, o object, query string) ([]byte, error) {
	token, err := files.ReadLimited(filepath.Join(a.dir, "token"), maxCredential)
	if err != nil {
		return nil, fmt.Errorf("this pod has no service account: %w", err)
	}
	authority, err := files.ReadLimited(filepath.Join(a.dir, "ca.crt"), maxCredential)
	if err != nil {
		return nil, err
	}

	secure := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: x509.NewCertPool()}
	// If the file holds no certificate, the handshake fails and reports that.
	secure.RootCAs.AppendCertsFromPEM(authority)

	req, err := http.NewRequestWithContext(ctx, method, a.server+"/api/v1/namespaces/"+o.namespace+"/pods/"+o.name+query, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	web := &http.Client{Timeout: callLimit, Transport: &http.Transport{TLSClientConfig: secure, DisableKeepAlives: true}}
	res, err := web.Do(req)
	if err != nil {
		return nil, err
	}

	body, err := io.ReadAll(io.LimitReader(res.Body, maxObject))
	if err = errors.Join(err, res.Body.Close()); err != nil {
		return body, err
	}
	if res.StatusCode/100 == 2 {
		return body, nil
	}

	var status struct{ Message string }
	// Ignore a body that is not JSON. It may come from a proxy, and then has no message.
	_ = json.Unmarshal(body, &status)
	return nil, fmt.Errorf("the API server answered %s: %s", res.Status, status.Message)
}
