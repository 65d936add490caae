package kube

import (
	"context"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
)

const podURL = "https://db-0.peers.prod.svc.cluster.local:8433"

func TestAddressGivesPodAndNamespace(t *testing.T) {
	for host, want := range map[string]object{
		"db-0.peers.prod.svc.cluster.local": {kindPod, "prod", "db-0"},
		"db-0.peers.svc.svc":                {kindPod, "svc", "db-0"},
		"db.prod.svc":                       {kindService, "prod", "db"},
		"db.prod.svcs":                      {},
		"--all.peers.prod.svc":              {},
		"node-a.example.com":                {},
	} {
		if got, _ := objectOf(host); got != want {
			t.Errorf("%s: %#v, want %#v", host, got, want)
		}
	}
}

// claims answers the renewal of a drain.
type claims struct {
	roll.System
	err error
}

func (c claims) Drain(context.Context, string, roll.Hold) (int, error) { return 0, c.err }

func write(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}

// A plan deletes nothing, and a restart deletes only a pod that passes all checks.
func TestDriverDeletesOnlyPodThatPassesAllChecks(t *testing.T) {
	const good = `{"metadata":{"ownerReferences":[{"kind":"StatefulSet"}]},"spec":{"terminationGracePeriodSeconds":60},"status":{"podIPs":[{"ip":"192.0.2.1"}]}}`
	for name, c := range map[string]struct {
		old, instead, blocks string
		forbidden, deletes   bool
		claim                error
	}{
		"good":            {deletes: true},
		"no StatefulSet":  {old: "StatefulSet", instead: "Job", blocks: "would not come back"},
		"short grace":     {old: "60", instead: "10", blocks: "killed after 10s"},
		"another cluster": {old: "2.1", instead: "2.2", blocks: "another Kubernetes cluster"},
		"forbidden":       {forbidden: true, blocks: "403 Forbidden: no role"},
		"roll taken over": {claim: &api.Error{Code: api.CodeStaleEpoch}},
	} {
		t.Run(name, func(t *testing.T) {
			var deleted atomic.Bool
			server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.URL.Path != "/api/v1/namespaces/prod/pods/db-0" || r.Header.Get("Authorization") != "Bearer secret":
					http.NotFound(w, r)
				case r.Method == http.MethodGet:
					io.WriteString(w, strings.Replace(good, c.old, c.instead, 1))
				case c.forbidden:
					http.Error(w, `{"message":"no role"}`, http.StatusForbidden)
				case r.URL.RawQuery != "dryRun=All":
					deleted.Store(true)
				}
			}))
			defer server.Close()
			dir := t.TempDir()
			write(t, dir, "token", "secret\n")
			write(t, dir, "ca.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
			d := Driver{claims{err: c.claim}, account{server.URL, dir}, func(context.Context, string) ([]string, error) { return []string{"192.0.2.1"}, nil }}
			n := clusterview.Node{ID: "db-0", Address: podURL, Incarnation: "db-0.1.00000001"}
			check := d.CheckPods(t.Context(), []clusterview.Node{n})
			if (check.Level == checks.Block) != (c.blocks != "") || !strings.Contains(check.Detail, c.blocks) || deleted.Load() {
				t.Errorf("check: %+v; deleted: %v", check, deleted.Load())
			}
			if err := d.Restart(t.Context(), n, roll.Hold{}); (err == nil) != c.deletes || deleted.Load() != c.deletes {
				t.Errorf("restart: %v; deleted: %v", err, deleted.Load())
			}
		})
	}
}

// This test has a script in the place of kubectl; `make soak PART=deploy` runs the real one.
func TestTunnelForwardsThroughKubectl(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	gone := httptest.NewServer(nil)
	gone.Close()
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	write(t, dir, "kubectl", `#!/bin/sh
[ "$1 $2 $4" = "--context=east --namespace=prod pod/db-0" ] && [ -e "$0.up" ] || { echo 'pod is not running' >&2; exit 1; }
echo 'Forwarding from `+l.Addr().String()+` -> 8433'
exec sleep 600
`)
	tunnel, address := NewTunnel("east"), strings.TrimPrefix(podURL, "https://")
	defer tunnel.Close()
	if _, err = tunnel.DialContext(t.Context(), "tcp", address); err == nil || !strings.Contains(err.Error(), "pod is not running") {
		t.Errorf("a pod that is away: %v", err)
	}
	write(t, dir, "kubectl.up", "")
	for _, to := range []string{address, gone.Listener.Addr().String()} {
		conn, err := tunnel.DialContext(t.Context(), "tcp", to)
		if err != nil {
			t.Fatalf("dial %s: %v", to, err)
		}
		conn.Close()
	}
}

// TestDeleteIgnoresKuberc has a script that behaves as kubectl does with `interactive` in its kuberc.
func TestDeleteIgnoresKuberc(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("KUBERC", filepath.Join(dir, "kuberc"))
	write(t, dir, "kubectl", `#!/bin/sh
if [ "$KUBERC" != off ]; then echo 'deletion is cancelled'; elif [ "$3" = delete ]; then touch "$0.deleted"; fi
`)
	if err := new(kubectl).delete(t.Context(), object{kindPod, "prod", "db-0"}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "kubectl.deleted")); err != nil {
		t.Errorf("the pod was not deleted: %v", err)
	}
}
