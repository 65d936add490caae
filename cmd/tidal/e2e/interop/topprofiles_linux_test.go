package interop_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/roll/probed"
)

const agreementGoal = 10 * time.Second

// topScreen is `tidal top` at 80 by 24, in a tmux server of its own.
type topScreen struct {
	t      *testing.T
	socket string
	env    []string
}

func openTop(t *testing.T, env []string) *topScreen {
	t.Helper()
	rig.Need(t, "tmux")
	env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, "CI=") || strings.HasPrefix(v, "NO_COLOR=") })
	s := &topScreen{t: t, socket: filepath.Join(t.TempDir(), "s"), env: append(env, "LC_ALL=C.UTF-8", "TMUX=")}
	s.tmux("start-server", ";", "set", "-g", "status", "off", ";", "new-session", "-d", "-x", "80", "-y", "24", rig.Binary(t), "top")
	t.Cleanup(func() { s.tmux("kill-server") })
	return s
}

func (s *topScreen) tmux(args ...string) string {
	s.t.Helper()
	cmd := exec.Command("tmux", append([]string{"-u", "-S", s.socket, "-f", os.DevNull}, args...)...)
	cmd.Env = s.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("tmux %q: %v\n%s", args, err, out)
	}
	return string(out)
}

func (s *topScreen) text() string { return s.tmux("capture-pane", "-p") }

// shows waits until the screen matches all patterns at once, and returns the time that this took.
func (s *topScreen) shows(patterns ...string) time.Duration {
	s.t.Helper()
	began := time.Now()
	rig.Eventually(s.t, time.Minute, func() error {
		text := s.text()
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

// rowOf returns the pattern of a node's row, whose state and further cells match rest.
func rowOf(id, rest string) string { return `(?m)^. ` + id + ` +\S ` + rest }

func TestViewAgreesWithEtcdctl(t *testing.T) { checkView(t, "etcd", startEtcd(t), freezeProcess) }
func TestViewAgreesWithNATS(t *testing.T)    { checkView(t, "nats", startNATS(t), freezeProcess) }

func TestViewAgreesWithValkeyCLI(t *testing.T) {
	checkView(t, "valkey", startValkey(t), freezeProcess)
}

func TestViewAgreesWithPatronictl(t *testing.T) {
	checkView(t, "patroni", startPatroni(t), freezeReplication)
}

// checkView freezes a replica and then kills it, and compares top with the system's own tool.
func checkView(t *testing.T, profile string, c *foreignSystem, freeze func(*foreignSystem, *topScreen, *service)) {
	t.Helper()
	c.printFile(t, rig.Binary(t), profile)
	c.awaitPlan(t)
	c.awaitSuccess(t, rig.Binary(t), "wait", "ready")
	c.awaitSuccess(t, rig.Binary(t), "check", "--max-lag", "1000000", "--min-cert-ttl", "1h")
	t.Logf("%s", c.awaitSuccess(t, rig.Binary(t), "status"))
	screen := openTop(t, c.environment(t))
	freeze(c, screen, c.agreeOnHealth(screen))

	replica := c.agreeOnHealth(screen)
	if err := replica.Process().Signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	c.agreeOnLoss(screen, replica, "killed", probed.Down)
	code, out, talk := c.tidal(t, "status", "-o", "json")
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

func (c *foreignSystem) awaitOwnView(t *testing.T, s *service, accept func(ownView) bool) (view ownView) {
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
func (c *foreignSystem) agreeOnHealth(screen *topScreen) (replica *service) {
	screen.shows("all well")
	for _, s := range c.All {
		role := `(leader|stream leader|primary)`
		if !c.awaitOwnView(screen.t, s, func(v ownView) bool { return v.up }).leads {
			role = "(follower|replica|meta leader)"
			replica = s
		}
		screen.shows(rowOf(s.ID, "serving +"+role+` +\d\S+ +\d.* \d+d +(\d+-\d+ +|.*% +)?yes`)) // A shard or a database may precede the answer.
	}
	return replica
}

// agreeOnLoss counts the time from the fault, because the system's own tool may be the later one.
func (c *foreignSystem) agreeOnLoss(screen *topScreen, lost *service, how string, want probed.State) {
	took := screen.shows(rowOf(lost.ID, string(want)), "no: ")
	tier.Goal(screen.t, "top shows a "+how+" node as "+string(want), took, agreementGoal)
	screen.t.Logf("%s after %s:\n%s", how, took, strings.TrimSpace(screen.text()))
	c.awaitOwnView(screen.t, lost, func(v ownView) bool { return !v.up })
}

func freezePID(t *testing.T, pid int) (thaw func()) {
	t.Helper()
	if pid <= 1 || syscall.Kill(pid, syscall.SIGSTOP) != nil {
		t.Fatalf("cannot freeze process %d", pid)
	}
	return func() { _ = syscall.Kill(pid, syscall.SIGCONT) }
}

func freezeProcess(c *foreignSystem, screen *topScreen, replica *service) {
	defer freezePID(screen.t, replica.PID())()
	c.agreeOnLoss(screen, replica, "frozen", probed.Unknown)
}

// freezeReplication freezes the process that receives a replica's log. The leader still lists the
// replica as streaming, so only its lag shows the fault.
func freezeReplication(c *foreignSystem, screen *topScreen, replica *service) {
	t := screen.t
	writer := c.client(0).(*postgresWriter)
	defer writer.close()
	var receiver int
	rig.Eventually(t, time.Minute, func() (err error) {
		out := outputOf("psql", "-XAt", "-h", filepath.Join(c.Dir, replica.ID), "-p", writer.port, "-U", "postgres", "-c", "select pid from pg_stat_wal_receiver")
		receiver, err = strconv.Atoi(strings.TrimSpace(string(out)))
		return err
	})
	defer freezePID(t, receiver)()
	rig.Eventually(t, time.Minute, writer.write)
	if err := writer.query("select pg_logical_emit_message(true, 'filler', repeat('x', 20 * 1024 * 1024))"); err != nil {
		t.Fatal(err)
	}
	view := c.awaitOwnView(t, replica, func(v ownView) bool { return v.lagMiB >= 20 })
	took := screen.shows(rowOf(replica.ID, fmt.Sprintf("serving .* %dMiB", view.lagMiB)), "leader .* no: . lags")
	tier.Goal(t, "top shows the lag of patronictl", took, agreementGoal)
	t.Logf("frozen after %s:\n%s", took, strings.TrimSpace(screen.text()))
}

// This test starts, pauses and resumes a roll on the screen. If TIDAL_FRAMES names a folder, it
// saves each frame there, and the manual's picture as top-patroni.ansi.
func TestTopSteersARollOfPatroni(t *testing.T) {
	c := startPatroni(t)
	c.printFile(t, rig.Binary(t), "patroni")
	c.awaitPlan(t)
	screen := openTop(t, c.environment(t))
	film := &film{screen: screen, folder: os.Getenv("TIDAL_FRAMES")}
	film.until(`(?s)all well.*yes.*yes.*yes`)
	film.until("3 nodes are restarted, one after", "R")
	film.until("running 0/3, .: (stop|started|joined|level|settling)", "patroni", "Enter")
	film.until("pause roll 1", "R")
	film.until("roll 1 is paused", "y")
	film.until("resume roll 1", "R")
	film.until("running 1/3", "1", "Enter")
	film.until(`(?s)all well.*yes.*yes.*yes`)
	film.until(`(?s)3 of 3 nodes done.*CANARY`, "4")
	if starts := c.starts(); !slices.Equal(starts, []int{2, 2, 2}) {
		t.Errorf("the nodes were started %v times", starts)
	}
	if !slices.ContainsFunc(film.frames, func(frame string) bool { return strings.Contains(frame, "- restarting") }) {
		t.Error("no frame shows a node that restarts")
	}
}

// film collects the different frames of a screen.
type film struct {
	screen *topScreen
	folder string
	frames []string
}

// until presses keys, and collects frames until one matches a pattern.
func (f *film) until(pattern string, keys ...string) {
	if len(keys) > 0 {
		f.screen.tmux(append([]string{"send-keys"}, keys...)...)
	}
	rig.Eventually(f.screen.t, 3*time.Minute, func() error {
		<-time.After(250 * time.Millisecond)
		coloured := f.screen.tmux("capture-pane", "-p", "-e", "-N")
		frame := regexp.MustCompile(`\x1b\[[\d;]*m`).ReplaceAllString(coloured, "")
		if !slices.Contains(f.frames, frame) {
			f.frames = append(f.frames, frame)
			f.save(fmt.Sprintf("%03d.txt", len(f.frames)), frame)
		}
		if regexp.MustCompile(`(?s)rolling.*- restarting.*serving +leader`).MatchString(frame) {
			f.save("top-patroni.ansi", coloured)
		}
		if !regexp.MustCompile(pattern).MatchString(frame) {
			return fmt.Errorf("the screen lacks %s:\n%s", pattern, frame)
		}
		return nil
	})
}

func (f *film) save(name, content string) {
	if f.folder != "" {
		foreign.WriteFile(f.screen.t, filepath.Join(f.folder, name), content, 0o644)
	}
}
