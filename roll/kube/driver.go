package kube

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/files"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/remote"
	"tidal/roll/store"
)

// pods is the part of the Kubernetes API that the driver uses.
type pods interface {
	get(ctx context.Context, o object) ([]byte, error)
	mayDelete(ctx context.Context, o object) error
	// delete deletes a pod. It fails with a *roll.CommandError, because the pod may have been
	// deleted despite the error.
	delete(ctx context.Context, o object) error
}

// pod has the fields of a Pod that the driver checks.
type pod struct {
	Metadata struct{ OwnerReferences []owner }
	Spec     struct{ TerminationGracePeriodSeconds int64 }
	Status   struct{ PodIPs []podIP }
}

type (
	owner struct{ Kind string }
	podIP struct{ IP string }
)

// Driver restarts a node by deleting its pod, which the StatefulSet replaces.
//
// Before each deletion it checks that the pod belongs to a StatefulSet, and that its grace period
// is long enough for the node to stop. It also renews the claim on the node's drain, which fails if
// another operator has taken the roll over. A Driver is safe for concurrent use.
type Driver struct {
	cluster roll.System
	pods    pods
	// resolve looks up a node's host, so that its addresses can be compared with those of the pod.
	// It is set only if kubectl may point at another Kubernetes cluster than the one that the nodes
	// run in.
	resolve func(ctx context.Context, host string) ([]string, error)
}

// NewDriver returns a driver for a cluster. If the client has a Tunnel, the driver uses the same
// kubectl context. Otherwise it uses the service account if it runs inside a pod, and the current
// context of kubectl if it does not.
func NewDriver(c *store.Cluster, env func(string) (string, bool)) *Driver {
	if t, ok := c.Client.Tunnel().(*Tunnel); ok {
		return &Driver{cluster: c, pods: &t.kubectl}
	}
	if host, _ := env("KUBERNETES_SERVICE_HOST"); host != "" {
		port, _ := env("KUBERNETES_SERVICE_PORT")
		return &Driver{cluster: c, pods: account{server: "https://" + net.JoinHostPort(host, port), dir: accountDir}}
	}
	return &Driver{cluster: c, pods: &kubectl{}, resolve: net.DefaultResolver.LookupHost}
}

// CheckPods blocks a plan unless the pod of each node can be replaced safely.
func (d *Driver) CheckPods(ctx context.Context, nodes []clusterview.Node) checks.Check {
	for _, n := range nodes {
		o, err := d.podOf(ctx, n)
		if err == nil {
			err = d.pods.mayDelete(ctx, o)
		}
		if err != nil {
			return checks.Check{
				Name:   checks.Pods,
				Level:  checks.Block,
				Detail: fmt.Sprintf("node %s: %v", n.ID, err),
				Hint:   "the driver needs pods of a StatefulSet, and permission to get and delete them: docs/deploy/kubernetes.md",
			}
		}
	}
	return checks.Check{
		Name:   checks.Pods,
		Level:  checks.OK,
		Detail: fmt.Sprintf("every pod belongs to a StatefulSet, may be deleted, and has at least %s to stop", api.StopMost),
	}
}

// Restart implements roll.Driver.
func (d *Driver) Restart(ctx context.Context, n clusterview.Node, h roll.Hold) error {
	o, err := d.podOf(ctx, n)
	if err != nil {
		return roll.NothingDone(err)
	}
	if err = roll.RenewClaim(ctx, d.cluster, n, h); err != nil {
		return err
	}
	return d.pods.delete(context.WithoutCancel(ctx), o)
}

// podOf returns the pod that runs node n. It fails unless the pod, once deleted, would have time to
// stop gracefully and would be recreated under the same name.
func (d *Driver) podOf(ctx context.Context, n clusterview.Node) (object, error) {
	u, err := url.Parse(n.Address)
	if err != nil {
		return object{}, err
	}
	o, _ := objectOf(u.Hostname())
	if o.kind != kindPod {
		return o, fmt.Errorf("its address %s names no pod: want POD.SERVICE.NAMESPACE.svc", n.Address)
	}

	text, err := d.pods.get(ctx, o)
	if err != nil {
		return o, err
	}
	var p pod
	if err = json.Unmarshal(text, &p); err != nil {
		return o, fmt.Errorf("read %s: %w", o, err)
	}

	if !slices.Contains(p.Metadata.OwnerReferences, owner{"StatefulSet"}) {
		return o, fmt.Errorf("%s belongs to no StatefulSet, and would not come back", o)
	}
	if grace := time.Duration(p.Spec.TerminationGracePeriodSeconds) * time.Second; grace < api.StopMost {
		return o, fmt.Errorf("%s is killed after %s, and a node needs up to %s to stop: raise terminationGracePeriodSeconds", o, grace, api.StopMost)
	}

	if d.resolve == nil {
		return o, nil
	}
	ips, err := d.resolve(ctx, u.Hostname())
	if err == nil && !slices.ContainsFunc(p.Status.PodIPs, func(a podIP) bool { return slices.Contains(ips, a.IP) }) {
		err = fmt.Errorf("%s does not have the node's IP address %v: kubectl points at another Kubernetes cluster", o, ips)
	}
	return o, err
}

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
