package certs_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// revokes revokes a client's certificate with the command. Its connections close and new ones are refused.
// The certificates of the nodes and of the command itself stay valid.
func revokes(t *testing.T, c *rig.Cluster) {
	t.Helper()
	if code, out := c.Tidal(t, "certs", "issue", "client", "gone=reader", "--dir", c.Certs()); code != 0 {
		t.Fatalf("exit %d\n%s", code, out)
	}
	leaf := filepath.Join(c.Certs(), "clients", "gone", "tls")
	pair, unreadable := tls.LoadX509KeyPair(leaf+".crt", leaf+".key")
	if unreadable != nil {
		t.Fatal(unreadable)
	}
	conf := c.TLS.Clone()
	conf.Certificates = []tls.Certificate{pair}
	tr := rig.Transport(conf)
	defer tr.CloseIdleConnections()
	ask := func() error {
		res, err := (&http.Client{Transport: tr, Timeout: 5 * time.Second}).Get(c.Scheme() + c.Nodes[1].Listen + "/v1/nodes")
		if err != nil {
			return err
		}
		err = res.Body.Close()
		if res.StatusCode != http.StatusOK {
			err = errors.Join(err, fmt.Errorf("%d", res.StatusCode))
		}
		return err
	}
	if err := ask(); err != nil {
		t.Fatalf("before it is revoked: %v", err)
	}
	if code, out := c.Tidal(t, c.AsAdmin("certs", "revoke", leaf+".crt", "--reason", "lost")...); code != 0 || !strings.Contains(out, "is refused by every live node") {
		t.Fatalf("exit %d\n%s", code, out)
	}
	for range 2 { // on its open connection, and on another
		if ask() == nil {
			t.Error("a revoked certificate is admitted")
		}
	}
	for file, say := range map[string]string{"nodes/n1": "node n1 is live and uses this certificate", "clients/admin": "the cluster would refuse you"} {
		if code, out := c.Tidal(t, c.AsAdmin("certs", "revoke", filepath.Join(c.Certs(), file, "tls.crt"))...); code != 7 || !strings.Contains(out, say) {
			t.Errorf("%s: exit %d\n%s", file, code, out)
		}
	}
	for _, file := range []string{"intermediate.crt", "root.crt"} {
		if code, out := c.Tidal(t, c.AsAdmin("certs", "revoke", "--force", filepath.Join(c.Certs(), "ca", file))...); code != 7 || !strings.Contains(out, "hint: tidal certs rotate") {
			t.Errorf("%s: exit %d\n%s", file, code, out)
		}
	}
	if code, out := c.Tidal(t, c.AsAdmin("certs", "revoked")...); code != 0 || !strings.Contains(out, "lost") || strings.Count(out, "\n") != 2 {
		t.Errorf("exit %d\n%s", code, out)
	}
}
