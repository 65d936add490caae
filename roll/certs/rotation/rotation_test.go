package rotation_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/rotation"
)

const (
	soak    = 3 * time.Second
	timeout = 10 * time.Minute
)

type direction func(*rotation.Rotation, context.Context) (rotation.Result, error)

// run is one run of the command, which knows only the cluster and the directory.
func (c *cluster) run(do direction, patience time.Duration) error {
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	c.kill = cancel
	r, err := rotation.Open(ctx, rotation.Options{Cluster: c, Dir: c.dir, Notes: c.notes(), Soak: soak, Timeout: patience})
	if err == nil {
		_, err = do(r, ctx)
	}
	return err
}

func (c *cluster) activeRoot() string {
	return pki.Fingerprint(must(pki.ReadCert(authority.RootFile(c.dir))))
}

// expectOnly checks that the directory and all holders have one root and no other, once they have had their time.
func (c *cluster) expectOnly(root string) {
	c.t.Helper()
	<-time.After(c.client.lag)
	c.advanceLocked()
	for _, h := range c.holders() {
		if len(h.roots) != 1 || h.root(h) != root {
			c.t.Errorf("%s trusts %d roots, and has a certificate under %.8s, want %.8s", h.name, len(h.roots), h.root(h), root)
		}
	}
	if c.activeRoot() != root || c.rotation.Active() {
		c.t.Errorf("the directory has the root %.8s, want %.8s; the phase is %s", c.activeRoot(), root, c.rotation.Phase)
	}
}

// atEachMoment interrupts a new cluster's rotation before and after each of its changes, and then calls next.
func atEachMoment(t *testing.T, next func(c *cluster, oldRoot string)) {
	t.Helper()
	for kind, automatic := range map[string]bool{"files": false, "automatic": true} {
		for moment, interrupted := 1, true; interrupted; moment++ {
			interrupted = false
			t.Run(fmt.Sprint(kind, "/", moment), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newCluster(t, automatic)
					old := c.activeRoot()
					c.killAt = moment
					err := c.run((*rotation.Rotation).Forward, timeout)
					interrupted = errors.Is(err, context.Canceled)
					switch {
					case interrupted:
						next(c, old)
					case err != nil || c.moments >= moment:
						t.Fatalf("after %d moments: %v", c.moments, err)
					}
				})
			})
		}
	}
}

func TestInterruptedRotationContinuesAndRefusesNobody(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	atEachMoment(t, func(c *cluster, old string) {
		begun := c.rotation.New
		if err := c.run((*rotation.Rotation).Forward, timeout); err != nil {
			c.t.Fatal(err)
		}
		if c.rotation.Old != old || (begun != "" && c.rotation.New != begun) {
			c.t.Errorf("the second run has made another rotation: %+v", c.rotation)
		}
		c.expectOnly(c.rotation.New)
	})
}

func TestInterruptedRotationRollsBackUntilItDropsTheOldRoot(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	atEachMoment(t, func(c *cluster, old string) {
		possible := c.rotation.Active() && c.rotation.Phase != api.RotateDrop
		err := c.run((*rotation.Rotation).Rollback, timeout)
		switch {
		case possible && err == nil:
			c.expectOnly(old)
		case possible || fault.CodeOf(err) != fault.Refused:
			c.t.Errorf("in phase %q: %v", c.rotation.Phase, err)
		}
	})
}

func TestRotationWaitsForItsObstacleAndThenContinues(t *testing.T) {
	for name, tt := range map[string]struct {
		set   func(c *cluster, blocks bool)
		code  fault.Code
		phase string
		says  string
	}{
		"a node is down": {func(c *cluster, blocks bool) { c.nodes[1].down = blocks }, fault.Refused, "", "node b is down"},
		"a client keeps its files": {
			func(c *cluster, blocks bool) { c.stubborn = blocks }, fault.Paused, api.RotateIssue, "connects with its old certificate",
		},
		"one of two instances keeps its files": {func(c *cluster, _ bool) {
			c.twin = &holder{name: "the second instance"}
			c.twin.load(pki.ClientFiles(c.dir, "app"))
		}, fault.Paused, api.RotateIssue, "whether client app still uses its old certificate"},
		"an old connection stays open": {func(c *cluster, blocks bool) {
			old := pki.Serial(c.client.chain[0])
			c.connections = nil
			if blocks {
				c.connections = func() []api.CertConns { return []api.CertConns{{Peer: old, Identity: clientID, Count: 1}} }
			}
		}, fault.Paused, api.RotateIssue, "client app still shows its old certificate"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const patience = 5 * time.Second
				c := newCluster(t, false)
				tt.set(c, true)
				err := c.run((*rotation.Rotation).Forward, patience)
				if fault.CodeOf(err) != tt.code || c.rotation.Phase != tt.phase || !strings.Contains(err.Error(), tt.says) {
					t.Fatalf("in phase %q, with exit code %d: %v", c.rotation.Phase, fault.CodeOf(err), err)
				}
				tt.set(c, false)
				if err = c.run((*rotation.Rotation).Forward, patience); err != nil {
					t.Fatal(err)
				}
				c.twin = nil // it keeps the bundle with both roots
				c.expectOnly(c.rotation.New)
			})
		})
	}
}

func TestRotationWaitsUntilAnApplicationsOldCertificateIsUnused(t *testing.T) {
	for name, tt := range map[string]struct {
		identity       string
		patience, want time.Duration
	}{
		"for a minute":               {"spiffe://prod/role/reader/web", timeout, time.Minute},
		"for half of a short limit":  {"spiffe://prod/role/reader/web", 40 * time.Second, 20 * time.Second},
		"only a moment for an admin": {"spiffe://prod/role/admin/ada", timeout, 3 * time.Second},
		"only a moment for a node":   {"spiffe://prod/node/a", timeout, 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, false)
				begun := time.Now()
				c.earlier = []api.Handshake{
					{Identity: tt.identity, Issuer: "old", Root: c.activeRoot(), Last: begun.Add(-time.Second), NotAfter: begun.Add(life)},
					{Identity: tt.identity, Issuer: "new", Root: "new", Last: begun, NotAfter: begun.Add(life)},
				}
				err := c.run((*rotation.Rotation).Forward, tt.patience)
				if waited := time.Since(begun) - soak; err != nil || (waited-tt.want).Abs() > 2*time.Second {
					t.Errorf("the rotation has waited for %v, want %v: %v", waited, tt.want, err)
				}
			})
		})
	}
}

func TestRotationDeliversNoCertificateWhileAMemberIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const patience = 5 * time.Second
		c := newCluster(t, false)
		old := c.activeRoot()
		c.stubborn = true
		if err := c.run((*rotation.Rotation).Forward, patience); c.rotation.Phase != api.RotateIssue {
			t.Fatalf("in phase %q: %v", c.rotation.Phase, err)
		}
		c.stubborn = false
		c.nodes[1].down = true
		err := c.run((*rotation.Rotation).Forward, patience)
		if a := c.nodes[0]; fault.CodeOf(err) != fault.Paused || a.root(a) != old {
			t.Errorf("node a has a certificate under %.8s, want %.8s: %v", a.root(a), old, err)
		}
	})
}
