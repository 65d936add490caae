package certs_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/pki"
)

// serials returns each node's certificate serial, and an error if a connection between nodes still uses an older one.
func serials(t *testing.T, c *rig.Cluster) (now map[string]string, outdated error) {
	t.Helper()
	now = map[string]string{}
	var all []api.LocalStatus
	for i := range c.Nodes {
		s := c.Local(t, i)
		if s.Certificates == nil {
			t.Fatalf("%s reports no certificate", s.Node)
		}
		all = append(all, s)
		now[s.Certificates.Identity] = s.Certificates.Serial
	}
	for _, s := range all {
		for _, conn := range s.Connections {
			want, isNode := now[conn.Identity]
			if isNode && (conn.Own != s.Certificates.Serial || conn.Peer != want) {
				return now, fmt.Errorf("%s: %d connections with %s show %.8s and %.8s", s.Node, conn.Count, conn.Identity, conn.Own, conn.Peer)
			}
		}
	}
	return now, nil
}

// This test renews every certificate and key under writers. No request is refused or interrupted,
// and soon no connection between nodes uses an old serial. A corrupt file is reported and has no effect.
func TestCertificateRenewalRefusesNothing(t *testing.T) {
	if r := certsRun(t, ""); r.Refused > 0 {
		t.Errorf("%d of %d writes were not answered 2xx", r.Refused, r.Total)
	}
}

// This test closes connections at once when certificates change, and the
// writers must notice.
func TestControlWritersNoticeConnectionsCutAtRenewal(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	for i := range tier.Pick(t, 1, 1, 5) {
		t.Run(strconv.Itoa(i+1), func(t *testing.T) {
			if r := certsRun(t, "certs-cut"); r.Refused == 0 {
				t.Error("nothing was noticed: TestCertificateRenewalRefusesNothing cannot fail")
			}
		})
	}
}

// certsRun renews all certificates twice under writers, and returns the writers' report.
func certsRun(t *testing.T, faults string) *rig.Report {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Delay: rig.LinkDelay, Faults: faults})
	c.StartAll(t)
	tables := c.CreateTables(t, 3)
	before, _ := serials(t, c)
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 6, Rate: 200})
	rig.Pause(500 * time.Millisecond)
	for i, args := range [][]string{{"--all", "--rekey"}, {"--all"}} {
		if code, out := c.Tidal(t, append([]string{"certs", "renew", "--dir", c.Certs()}, args...)...); code != 0 || !strings.Contains(out, "4 renewed") {
			t.Fatalf("exit %d\n%s", code, out)
		}
		if i == 0 { // the second time, the nodes detect the change themselves
			if code, out := c.Tidal(t, c.AsAdmin("certs", "reload")...); code != 0 || strings.Count(out, "in use since") != 3 {
				t.Fatalf("exit %d\n%s", code, out)
			}
		}
		began := time.Now()
		var after map[string]string
		rig.Eventually(t, 25*time.Second, func() error {
			now, outdated := serials(t, c)
			after = now
			for id, s := range now {
				if before[id] == s {
					return fmt.Errorf("%s uses its old certificate", id)
				}
			}
			return outdated
		})
		before = after
		t.Logf("no connection on an old certificate %v after the command", time.Since(began).Round(time.Millisecond))
	}
	if code, out := c.Tidal(t, c.AsAdmin("certs", "check", c.Certs())...); code != 0 || strings.Count(out, "served") != 3 {
		t.Errorf("exit %d\n%s", code, out)
	}
	node := filepath.Join(c.Certs(), "nodes", "n2")
	if code, out := c.Tidal(t, "certs", "check", "--server", c.Nodes[0].Listen, "--node", "n1", "--ca", filepath.Join(c.Certs(), "bundle.crt"),
		"--cert", filepath.Join(node, "tls.crt"), "--key", filepath.Join(node, "tls.key")); code != 0 || !strings.Contains(out, "accepts our certificate spiffe://test/node/n2") {
		t.Errorf("exit %d\n%s", code, out)
	}
	revokes(t, c)
	lasted := time.Since(f.Began)
	f.Stop()
	r := rig.Summarise(f.Writes(), lasted)
	t.Logf("%s", r)
	wrong, _ := rig.ReadBack(c.Targets(), append(f.Writes(), f.Unsent(tables)...), rig.FollowerLag)
	rig.ShowList(t, "read back", wrong)
	if faults == "" {
		returnsExpired(t, c)
	}
	return r
}

// returnsExpired keeps a node down until its certificate has expired. The node must report that, wait, and
// rejoin after the command that it suggests.
func returnsExpired(t *testing.T, c *rig.Cluster) {
	t.Helper()
	n := c.Nodes[2]
	n.Kill()
	began := time.Now()
	then := began.Add(-3 * time.Hour)
	if _, err := pki.Renew(t.Context(), c.Certs(), pki.Renewal{What: []string{"node/" + n.ID}, Life: 2 * time.Hour}, then); err != nil {
		t.Fatal(err)
	}
	n.Start(t, "")
	rig.Eventually(t, rig.Patience, func() error {
		said := n.Tail(1)
		if !strings.Contains(said, "tls.crt: the certificate expired at") || !strings.Contains(said, "renew it where it was made: tidal certs renew") {
			return errors.New(n.ID + " does not say that its certificate has expired:\n" + said)
		}
		return nil
	})
	if code, out := c.Tidal(t, "certs", "renew", "node/"+n.ID, "--dir", c.Certs()); code != 0 {
		t.Fatalf("exit %d\n%s", code, out)
	}
	c.Healthy(t, rig.Patience)
	t.Logf("%s is back %v after it was killed and its certificate expired", n.ID, time.Since(began).Round(time.Millisecond))
}
