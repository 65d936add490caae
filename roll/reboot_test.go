package roll_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/preflight"
)

// renewals records the last claim on each incarnation.
type renewals struct {
	*fakeCluster

	lastClaim map[int]time.Time
}

func (c renewals) Drain(ctx context.Context, id string, h roll.Hold) (int, error) {
	c.mu.Lock()
	c.lastClaim[c.starts[id]] = time.Now()
	c.mu.Unlock()
	return c.fakeCluster.Drain(ctx, id, h)
}

// Restart stops the node after two minutes, and returns a minute later.
func (c renewals) Restart(ctx context.Context, n clusterview.Node, h roll.Hold) error {
	sleep.For(ctx, 2*time.Minute+time.Second/2)
	defer sleep.For(ctx, time.Minute)
	return c.fakeCluster.Restart(ctx, n, h)
}

func TestClaimLastsAsLongAsTheOldIncarnation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := renewals{newFakeCluster(), map[int]time.Time{}}, time.Now()
		if _, err := c.run(t, plans.Options{Only: []string{"b"}}, func(r *roll.Runner) { r.System, r.Driver = c, c }); err != nil {
			t.Fatal(err)
		}
		if renewed := c.lastClaim[1].Sub(began); renewed < 115*time.Second || len(c.lastClaim) != 1 {
			t.Errorf("the claim was renewed for %v, on %d incarnations", renewed, len(c.lastClaim))
		}
	})
}

func TestPauseOfAnUpgradeNamesTheWayBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.restarts = func(s *fakeCluster, id string) error { s.away[id] = time.Time{}; return nil }
		_, err := s.run(t, plans.Options{Binary: "new"}, nil)
		if trouble, ok := errors.AsType[*roll.TroubleError](err); !ok || !strings.Contains(trouble.Hint, "tidal roll rollback") {
			t.Errorf("%#v", err)
		}
	})
}

func TestMachineRebootsOnlyAfterItsPatchAndFreshChecks(t *testing.T) {
	for _, tc := range []struct {
		name, patchExit, rebootExit string
		peerFails                   bool
		calls, why                  string
	}{
		{"the patch fails", "100", "0", false, "patch ", "was not restarted: the patch: exit status 100"},
		{"a peer fails during the patch", "0", "0", true, "patch ", "blocks node b"},
		{"the reboot is refused", "0", "1", false, "patch reboot ", "was not restarted"},
		{"ssh cannot connect", "0", "$(echo ssh: connect to host b >&2; echo 255)", false, "patch reboot ", "was not restarted"},
		{"sshd is busy", "0", "$(echo Connection closed by 192.0.2.2 port 22 >&2; echo 255)", false, "patch reboot ", "was not restarted"},
		{"ssh drops", "0", "255", false, "patch reboot ", "waited for node b to come back"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			// The only program in the path is an ssh that runs nothing.
			dir := t.TempDir()
			t.Setenv("PATH", dir)
			script := "#!/bin/sh\ncase $* in *'sh download '*) ;; *reboot) printf 'reboot '; exit " + tc.rebootExit + ";; *) printf 'patch '; exit " + tc.patchExit + `;; esac >>"$0.calls"`
			if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(script), 0o700); err != nil {
				t.Fatal(err)
			}
			calls := func() string {
				text, _ := os.ReadFile(filepath.Join(dir, "ssh.calls")) // missing before the first call
				return string(text)
			}
			synctest.Test(t, func(t *testing.T) {
				s := newFakeCluster()
				s.nodeLocked("b").Address = "https://b.invalid:8433"
				s.views = func(s *fakeCluster) error {
					if tc.peerFails && calls() != "" {
						s.nodeLocked("c").Incarnation = ""
					}
					return nil
				}
				_, err := s.run(t, plans.Options{Only: []string{"b"}}, func(r *roll.Runner) {
					r.Driver = &roll.Exec{Preset: "patch-ssh", Command: roll.Preset("patch-ssh"), Cluster: s, Limit: time.Minute}
				})
				if err == nil || !strings.Contains(err.Error(), tc.why) || calls() != tc.calls {
					t.Errorf("ran %q: %v", calls(), err)
				}
			})
		})
	}
}

// onlySSH makes a script named ssh the only program in the path.
func onlySSH(t *testing.T, script string) {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestPatchOutlastsTheLimitOfTheCommand(t *testing.T) {
	onlySSH(t, "exit 100")
	synctest.Test(t, func(t *testing.T) {
		s := newFakeCluster()
		s.nodeLocked("b").Address = "https://b.invalid:8433"
		_, err := s.run(t, plans.Options{Only: []string{"b"}}, func(r *roll.Runner) {
			r.Driver = &roll.Exec{Preset: "patch-ssh", Command: roll.Preset("patch-ssh"), Cluster: s, Limit: 0} // expires at once
		})
		if err == nil || !strings.Contains(err.Error(), "the patch: exit status 100") {
			t.Error(err)
		}
	})
}

func TestSessionThatARebootBreaksOffIsNoFailure(t *testing.T) {
	onlySSH(t, "echo Connection to b closed by remote host. >&2; exit 255")
	d := roll.Exec{Preset: "reboot-ssh", Command: roll.Preset("reboot-ssh"), Limit: time.Minute}
	if err := d.Restart(t.Context(), clusterview.Node{ID: "b", Address: "https://b.invalid:8433"}, roll.Hold{}); err != nil {
		t.Error(err)
	}
}

func TestEveryPresetForSSHChecksTheStopTimeout(t *testing.T) {
	onlySSH(t, "echo 5s")
	for _, preset := range []string{"systemd-ssh", "reboot-ssh", "patch-ssh"} {
		d := roll.Exec{Preset: preset, Command: roll.Preset(preset)}
		c := preflight.CheckKillTime(t.Context(), &d, []clusterview.Node{{ID: "b", Address: "https://b.invalid:8433"}})
		if c.Level != checks.Block || !strings.Contains(c.Detail, "b after 5s") {
			t.Errorf("%s: %+v", preset, c)
		}
	}
}

// slowRenewals delays each renewal of a claim, and asks the roll to pause during the first one.
type slowRenewals struct {
	*fakeCluster

	pause func()
}

func (c slowRenewals) Drain(ctx context.Context, id string, h roll.Hold) (int, error) {
	c.mu.Lock()
	isRenewal := c.claimed[id]
	c.mu.Unlock()
	if isRenewal {
		c.pause()
		<-time.After(3 * time.Second) // Like a request that has been sent, it cannot be cancelled.
	}
	return c.fakeCluster.Drain(ctx, id, h)
}

// Routes keeps the roll waiting after the drain.
func (slowRenewals) Routes(context.Context, string) ([]string, error) { return []string{"a"}, nil }

func TestLateRenewalDoesNotDrainANodeAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		paused, pause := context.WithCancel(t.Context())
		defer pause()
		c := slowRenewals{newFakeCluster(), pause}
		_, err := c.run(t, plans.Options{Only: []string{"b"}}, func(r *roll.Runner) {
			r.System = c
			r.Stop = paused.Done()
		})
		if err == nil || c.claimed["b"] {
			t.Errorf("the roll ended with %v, and these nodes are drained: %v", err, c.claimed)
		}
	})
}
