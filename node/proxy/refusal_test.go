//go:build unix

package proxy_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
)

// expectRefusal waits until /readyz names a cause, and checks that a call gets it without a long wait.
func (f *fixture) expectRefusal(status, cause string) {
	f.Helper()
	f.awaitCause(status, cause)
	begun := time.Now()
	_, err := pb.NewKVClient(f.etcd).Range(f.Context(), &pb.RangeRequest{Key: []byte("k")})
	if took := time.Since(begun); took > time.Second || !strings.Contains(fmt.Sprint(err), cause) {
		f.Errorf("after %v a call got %v", took, err)
	}
}

// awaitCause waits until the proxy's health names a cause.
func (f *fixture) awaitCause(status, cause string) {
	f.Helper()
	for deadline := time.Now().Add(4 * time.Second); ; <-time.After(100 * time.Millisecond) {
		health, err := f.rows.Health(f.Context(), f.proxyPort.URL())
		if health.Status == status && strings.Contains(fmt.Sprint(health.Reasons), cause) {
			break
		}
		if time.Now().After(deadline) {
			f.Fatalf("the proxy's health is %+v, %v", health, err)
		}
	}
}

func TestRefusedCertificateIsNamedAndWatchesOutlastIt(t *testing.T) {
	withProxy(t, func(f *fixture) {
		stream := f.watch("k")
		f.revoked.Store(true)
		f.check(f.put(f.direct, "other", "ends the poll"))
		f.expectRefusal("unavailable", "refused this client's certificate")
		begun := time.Now()
		renewals, err := pb.NewLeaseClient(f.etcd).LeaseKeepAlive(f.Context())
		f.check(err)
		f.check(renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
		_, err = renewals.Recv()
		if took := time.Since(begun); took > time.Second || !strings.Contains(fmt.Sprint(err), "refused this client's certificate") {
			f.Errorf("after %v a renewal got %v", took, err)
		}
		f.revoked.Store(false)
		f.check(f.put(f.rows, "k", "v"))
		f.expectEvent(stream, "v")
	})
}

func TestMissingEtcdTableIsNamedAndOnlyNoGrantMakesTheProxyUnready(t *testing.T) {
	withProxy(t, func(f *fixture) {
		f.grant("plain", false)
		f.expectRefusal("ok", "--etcd")
		_, err := f.direct.RevokeGrants(f.Context(), "local", api.AccessRevocation{Tables: []string{"plain"}})
		f.check(err)
		f.awaitHealth("unavailable")
	})
}

func TestReleaseThatIsTooOldIsNamed(t *testing.T) {
	withProxy(t, func(f *fixture) {
		status, err := f.direct.Brief(f.Context(), f.nodePort.URL())
		f.check(err)
		status.Version = "0.3.0"
		f.successor.Store(inmemory.Serve(f.T, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(status)
		})))
		f.awaitCause("unavailable", "runs 0.3.0")
	})
}
