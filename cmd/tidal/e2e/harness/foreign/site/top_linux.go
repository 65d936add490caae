package site

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/roll/recipe/probed"
)

// AgreementGoal is the time in which top should show a fault.
const AgreementGoal = 10 * time.Second

// TopScreen is `tidal top` at 80 by 24, in a tmux server of its own.
type TopScreen struct {
	T      *testing.T
	socket string
	env    []string
}

// OpenTop shows `tidal top` until the test ends.
func OpenTop(t *testing.T, env []string) *TopScreen {
	t.Helper()
	rig.Need(t, "tmux")
	env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, "CI=") || strings.HasPrefix(v, "NO_COLOR=") })
	s := &TopScreen{T: t, socket: filepath.Join(t.TempDir(), "s"), env: append(env, "LC_ALL=C.UTF-8", "TMUX=")}
	s.Tmux("start-server", ";", "set", "-g", "status", "off", ";", "new-session", "-d", "-x", "80", "-y", "24", rig.Binary(t), "top")
	t.Cleanup(func() { s.Tmux("kill-server") })
	return s
}

// Tmux runs a command of the screen's tmux, and returns its output.
func (s *TopScreen) Tmux(args ...string) string {
	s.T.Helper()
	cmd := exec.Command("tmux", append([]string{"-u", "-S", s.socket, "-f", os.DevNull}, args...)...)
	cmd.Env = s.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.T.Fatalf("tmux %q: %v\n%s", args, err, out)
	}
	return string(out)
}

// Text returns what the screen shows.
func (s *TopScreen) Text() string { return s.Tmux("capture-pane", "-p") }

// Shows waits until the screen matches all patterns at once, and returns the time that this took.
func (s *TopScreen) Shows(patterns ...string) time.Duration {
	s.T.Helper()
	began := time.Now()
	rig.Eventually(s.T, time.Minute, func() error {
		text := s.Text()
		for _, pattern := range patterns {
			if !regexp.MustCompile(pattern).MatchString(text) {
				<-time.After(100 * time.Millisecond)
				return fmt.Errorf("the screen lacks %s:\n%s", pattern, text)
			}
		}
		return nil
	})
	return time.Since(began)
}

// RowOf returns the pattern of a node's row, whose state and further cells match rest.
func RowOf(id, rest string) string { return `(?m)^. ` + id + ` +\S ` + rest }

// CheckView freezes a replica and then kills it, and compares top with the system's own tool.
func CheckView(t *testing.T, profile string, c *Cluster, freeze func(*Cluster, *TopScreen, *foreign.Service)) {
	t.Helper()
	c.PrintFile(t, rig.Binary(t), profile)
	c.AwaitPlan(t)
	c.AwaitSuccess(t, rig.Binary(t), "wait", "ready")
	c.AwaitSuccess(t, rig.Binary(t), "check", "--max-lag", "1000000", "--min-cert-ttl", "1h")
	t.Logf("%s", c.AwaitSuccess(t, rig.Binary(t), "status"))
	screen := OpenTop(t, c.Environment(t))
	freeze(c, screen, c.agreeOnHealth(screen))

	replica := c.agreeOnHealth(screen)
	if err := replica.Process().Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	c.agreeOnLoss(screen, replica, "killed", probed.Down)
	code, out, talk := c.Tidal(t, "status", "-o", "json")
	var cluster probed.Cluster
	if err := json.Unmarshal(out, &cluster); err != nil || code != 10 {
		t.Fatalf("status: exit %d, %v\n%s", code, err, talk)
	}
	for _, n := range cluster.Nodes {
		isKilled := n.Node == replica.ID
		if isKilled != (n.State == probed.Down) || n.StopText() == "yes" {
			t.Errorf("with node %s killed: %+v", replica.ID, n)
		}
	}
}

// AwaitOwnView asks the system's own tool about a node until its answer is accepted.
func (c *Cluster) AwaitOwnView(t *testing.T, s *foreign.Service, accept func(OwnView) bool) (view OwnView) {
	t.Helper()
	rig.Eventually(t, 2*time.Minute, func() error {
		view = c.ownView(s)
		if !accept(view) {
			<-time.After(time.Second)
			return fmt.Errorf("the system's tool says of node %s: %+v", s.ID, view)
		}
		return nil
	})
	return view
}

// agreeOnHealth waits until all nodes may stop, compares their roles, and returns a replica.
func (c *Cluster) agreeOnHealth(screen *TopScreen) (replica *foreign.Service) {
	screen.Shows("all well")
	for _, s := range c.All {
		role := `(leader|stream leader|primary)`
		if !c.AwaitOwnView(screen.T, s, func(v OwnView) bool { return v.up }).leads {
			role = "(follower|replica|meta leader)"
			replica = s
		}
		screen.Shows(RowOf(s.ID, "serving +"+role+` +\d\S+ +\d.* \d+d +(\d+-\d+ +|.*% +)?yes`)) // A shard or a database may precede the answer.
	}
	return replica
}

// agreeOnLoss counts the time from the fault, because the system's own tool may be the later one.
func (c *Cluster) agreeOnLoss(screen *TopScreen, lost *foreign.Service, how string, want probed.State) {
	took := screen.Shows(RowOf(lost.ID, string(want)), "no: ")
	tier.Goal(screen.T, "top shows a "+how+" node as "+string(want), took, AgreementGoal)
	screen.T.Logf("%s after %s:\n%s", how, took, strings.TrimSpace(screen.Text()))
	c.AwaitOwnView(screen.T, lost, func(v OwnView) bool { return !v.up })
}

// FreezePID suspends a process until thaw is called.
func FreezePID(t *testing.T, pid int) (thaw func()) {
	t.Helper()
	if pid <= 1 || syscall.Kill(pid, syscall.SIGSTOP) != nil {
		t.Fatalf("cannot freeze process %d", pid)
	}
	return func() { _ = syscall.Kill(pid, syscall.SIGCONT) }
}

// FreezeProcess suspends a replica's server, and waits until top and the system's own tool have noticed it.
func FreezeProcess(c *Cluster, screen *TopScreen, replica *foreign.Service) {
	defer FreezePID(screen.T, replica.PID())()
	c.agreeOnLoss(screen, replica, "frozen", probed.Unknown)
}
