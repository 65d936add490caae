package rotation_test

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/rotation"
)

// requirePause runs the rotation, and requires that it pauses in a phase with some words.
func (c *cluster) requirePause(patience time.Duration, phase string, says ...string) {
	c.t.Helper()
	err := c.run((*rotation.Rotation).Forward, patience)
	if fault.CodeOf(err) != fault.Paused || c.rotation.Phase != phase {
		c.t.Fatalf("in phase %q, want a pause in phase %q: %v", c.rotation.Phase, phase, err)
	}
	for _, words := range says {
		if !strings.Contains(err.Error(), words) {
			c.t.Errorf("the pause does not say %q: %v", words, err)
		}
	}
}

func (c *cluster) requireDone() {
	c.t.Helper()
	if err := c.run((*rotation.Rotation).Forward, timeout); err != nil || c.rotation.Phase != api.RotateDone {
		c.t.Fatalf("in phase %q: %v", c.rotation.Phase, err)
	}
}

// connectWithOldCertificate adds a process that has connected an hour ago, with a certificate that the
// directory has not logged. Its connection is open whenever isOpen says so.
func (c *cluster) connectWithOldCertificate(identity string, isOpen func() bool) {
	c.earlier = []api.Handshake{
		{Identity: identity, Serial: "unlogged", Issuer: "old", Root: c.activeRoot(), Last: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)},
		{Identity: identity, Serial: "short call", Issuer: "new", Root: "new", Last: time.Now(), NotAfter: time.Now().Add(time.Hour)},
	}
	c.connections = func() []api.CertConns {
		if !isOpen() {
			return nil
		}
		return []api.CertConns{{Peer: "unlogged", Identity: identity, Count: 2}}
	}
}

func TestNodesKeepTheirCertificatesWhileAClientKeepsConnectingWithItsOldOne(t *testing.T) {
	const web = "spiffe://prod/role/reader/web"
	for name, tt := range map[string]struct {
		identity string
		isOpen   func(elapsed time.Duration) bool
	}{
		"an application that stays":           {web, func(time.Duration) bool { return true }},
		"an application with long gaps":       {web, func(d time.Duration) bool { return d%time.Minute < 20*time.Second }},
		"one that is away at the first look":  {web, func(d time.Duration) bool { return d > 2*time.Second }},
		"an admin that reconnects in seconds": {"spiffe://prod/role/admin/web", func(d time.Duration) bool { return d%(10*time.Second) < 8*time.Second }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, false)
				old := c.activeRoot()
				begun := time.Now()
				c.connectWithOldCertificate(tt.identity, func() bool { return tt.isOpen(time.Since(begun)) })

				c.requirePause(2*time.Minute, api.RotateIssue, "client web still shows its old certificate on an open connection")
				if lines := strings.Count(c.output.String(), "waiting: client web still shows"); lines != 1 {
					t.Errorf("the obstacle is printed %d times:\n%s", lines, &c.output)
				}
				for _, n := range c.nodes {
					if n.root(n) != old {
						t.Errorf("node %s has its new certificate", n.name)
					}
				}

				c.connections = nil
				c.requireDone()
			})
		})
	}
}

func TestFurtherNodesWaitForAConnectedClientAfterOneHasSwitched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, false)
		c.connectWithOldCertificate("spiffe://prod/role/reader/web", func() bool { return true })
		c.requirePause(5*time.Second, api.RotateIssue)
		c.nodes[0].load(pki.NodeFiles(c.dir, "a"))
		c.requirePause(5*time.Second, api.RotateIssue, "client web still shows")
	})
}

func TestAutomaticRotationWaitsForTheConnectionsOfClientsWithFilesAndOfEnrolledOnes(t *testing.T) {
	for phase, key := range map[string]string{api.RotateIssue: "in files", api.RotateSoak: "enrolled"} {
		synctest.Test(t, func(t *testing.T) {
			const web = "spiffe://prod/role/reader/web"
			c := newCluster(t, true)
			c.enrolled = []api.Enrolment{{Identity: web, Key: "enrolled"}}
			c.connectWithOldCertificate(web, func() bool { return true })
			c.earlier[0].Key = key
			c.earlier[1].Key = key
			c.requirePause(3*time.Minute, phase, "client web still shows")
		})
	}
}

func TestOldRootStaysWhileAConnectionHasANodesOldCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, false)
		old := pki.Serial(c.nodes[0].chain[0])
		c.connections = func() []api.CertConns { return []api.CertConns{{Own: old, Identity: clientID, Count: 1}} }
		c.requirePause(10*time.Second, api.RotateSoak, "node a has 1 connection with app, made with its old certificate")
	})
}

func TestRotationCrossSignsOrRefusesToBeginUnderApplications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, false)
		key := authority.RootKeyFile(c.dir)
		if err := os.Rename(key, key+".offline"); err != nil {
			t.Fatal(err)
		}
		err := c.run((*rotation.Rotation).Forward, timeout)
		if fault.CodeOf(err) != fault.Refused || !strings.Contains(err.Error(), "(in use: app)") || c.rotation.Active() {
			t.Fatalf("without the root's key: %v", err)
		}

		if err = os.Rename(key+".offline", key); err != nil {
			t.Fatal(err)
		}
		c.requireDone()
		if chain := parsePEM(string(must(os.ReadFile(pki.NodeFiles(c.dir, "a").Cert)))); len(chain) != 3 {
			t.Errorf("the node's file has %d certificates, and so no bridge", len(chain))
		}
	})
}

func TestRotationEndsOnlyWhenEachNodeCanStartFromItsConfiguredFiles(t *testing.T) {
	outdated := []api.ConfiguredFile{
		{Setting: api.SettingCert, Path: "/etc/node.pem", Outdated: true, Problem: "permission denied"},
		{Setting: api.SettingCA, Path: "/etc/roots.pem", Outdated: true},
	}
	for name, tt := range map[string]struct {
		configured []api.ConfiguredFile
		says       []string
	}{
		"outdated": {outdated, []string{"nodes/b/tls.crt to /etc/node.pem on that node (the node cannot write it: permission denied)", "bundle.crt to /etc/roots.pem"}},
		"unknown":  {nil, []string{"node b does not report whether its configured files are current"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, false)
				b := c.node("b")
				current := b.configured
				b.configured = tt.configured
				c.requirePause(10*time.Second, api.RotateDrop, tt.says...)
				b.configured = current
				c.requireDone()
			})
		})
	}
}

func TestRollbackEndsOnlyWhenEachNodeCanStartFromItsConfiguredFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, false)
		c.stubborn = true
		c.requirePause(5*time.Second, api.RotateIssue)
		c.node("b").configured = []api.ConfiguredFile{{Setting: api.SettingCA, Path: "/etc/roots.pem", Outdated: true}}
		if err := c.run((*rotation.Rotation).Rollback, 10*time.Second); fault.CodeOf(err) != fault.Paused || !strings.Contains(err.Error(), "/etc/roots.pem") {
			t.Errorf("in phase %q: %v", c.rotation.Phase, err)
		}
	})
}

func TestRenewalFailsWhileAConfiguredFileStaysOutdated(t *testing.T) {
	c := newCluster(t, false)
	b := c.node("b")
	b.configured = []api.ConfiguredFile{{Setting: api.SettingCert, Path: "/etc/node.pem", Outdated: true}}
	deliver := func() error {
		return authority.Courier{Cluster: c, Dir: c.dir}.DeliverAll(t.Context(), c.notes(), func(string) bool { return false })
	}

	if err := deliver(); fault.CodeOf(err) != fault.Degraded || !strings.Contains(err.Error(), "nodes/b/tls.crt to /etc/node.pem") {
		t.Errorf("with a file that the node cannot write: %v", err)
	}
	b.mayWrite = true
	if err := deliver(); err != nil {
		t.Errorf("once the node can write it: %v", err)
	}
	if said := c.output.String(); !strings.Contains(said, "node b has updated its configured files") {
		t.Errorf("the command does not say what it has done:\n%s", said)
	}
}
