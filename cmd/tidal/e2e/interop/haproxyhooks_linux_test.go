package interop_test

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/manual"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/kit/sleep"
)

// The manual's hooks take each node out of the real HAProxy, and put it back however the roll ends.
// This HAProxy has no health checks and no retries, so only the hooks keep a read from a stopped node.
//
//nolint:thelper // The scenes are subtests, whose failures must name their own lines.
func TestHooksForHAProxyWorkAsPrinted(t *testing.T) {
	s := newHAProxySite(t)

	s.scene(t, "a whole roll", s.hooks, func(t *testing.T) {
		reads := s.startReading(t)
		roll := s.startRoll(t, "--settle=1s")
		for range s.cluster.Nodes {
			node := s.awaitHold(t)
			s.wantOut(t, node.ID)
			s.restart(t, node)
		}
		roll.Exits(t, 0)
		s.wantOut(t)
		reads.wantNoFailure(t)
	})

	s.scene(t, "an abort during a restart", s.hooks, func(t *testing.T) {
		reads := s.startReading(t)
		roll := s.startRoll(t, "--settle=1s")
		node := s.awaitHold(t)
		abort := s.startAbort(t)
		s.restart(t, node)
		roll.Exits(t, exitAborted)
		abort.Exits(t, 0)
		s.wantOut(t)
		reads.wantNoFailure(t)
	})

	// The hook waits for the test instead of two seconds, so that the abort surely comes before the restart.
	heldHooks := strings.Replace(s.hooks, "sleep 2", "hold $TIDAL_NODE", 1)
	abortDuringHook := func(t *testing.T) *rig.Node {
		roll := s.startRoll(t)
		node := s.awaitHold(t)
		s.wantOut(t, node.ID)
		abort := s.startAbort(t)
		s.endHold(t, 0)
		roll.Exits(t, exitAborted)
		abort.Exits(t, 0)
		return node
	}
	s.scene(t, "an abort before a restart", heldHooks, func(t *testing.T) {
		abortDuringHook(t)
		s.wantOut(t)
	})

	s.scene(t, "an abort of a paused roll", s.hooks, func(t *testing.T) {
		reads := s.startReading(t)
		roll := s.startRoll(t, "--settle=1s", "--stall=10s")
		node := s.awaitHold(t)
		s.endHold(t, 1)
		roll.Exits(t, exitPaused)
		s.wantOut(t, node.ID) // The failed command may have stopped it.
		s.run(t, "roll", "abort")
		s.wantOut(t)
		reads.wantNoFailure(t)
	})

	s.scene(t, "an abort of a killed roll", s.hooks, func(t *testing.T) {
		reads := s.startReading(t)
		roll := s.startRoll(t, "--settle=10m")
		node := s.awaitHold(t)
		s.restart(t, node)
		s.cluster.Healthy(t, rig.Patience)
		if err := roll.Cmd.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		roll.Exits(t, -1)
		s.wantOut(t, node.ID)
		s.run(t, "roll", "abort")
		s.wantOut(t)
		reads.wantNoFailure(t)
	})

	s.scene(t, "a refusal of HAProxy pauses the roll", strings.Replace(s.hooks, "state drain", "state misspelt", 1), func(t *testing.T) {
		roll := s.startRoll(t)
		roll.Exits(t, exitPaused)
		roll.Prints(t, "expects 'ready', 'drain' and 'maint'")
		s.run(t, "roll", "abort")
	})

	s.scene(t, "control: without hooks reads fail", "", func(t *testing.T) {
		reads := s.startReading(t)
		roll := s.startRoll(t, "--settle=1s", "--only="+s.cluster.Nodes[0].ID)
		node := s.awaitHold(t)
		if err := node.Stop(rig.Patience); err != nil {
			t.Fatal(err)
		}

		// A node can be back so soon that no read meets its closed port. So it stays down until one has.
		select {
		case <-reads.firstFailure:
		case <-time.After(rig.Patience):
			t.Error("no read has failed while the node was down")
		}

		node.Start(t, "")
		s.endHold(t, 0)
		roll.Exits(t, 0)
	})

	withoutUndo := regexp.MustCompile(`(?m)^hook_undo.*\n`).ReplaceAllString(heldHooks, "")
	s.scene(t, "control: without hook_undo the node stays out", withoutUndo, func(t *testing.T) {
		node := abortDuringHook(t)
		s.wantOut(t, node.ID)
	})
}

const (
	exitPaused  = 8
	exitAborted = 11
)

// haproxySite is a cluster behind HAProxy, and the machine of its operator.
type haproxySite struct {
	cluster *rig.Cluster
	dir     string // has the operator's file, the programs of the hooks, and HAProxy's socket
	listen  string // HAProxy's address for clients
	row     string // the path of the row that is read
	hooks   string // the manual's part of the operator's file
}

func newHAProxySite(t *testing.T) *haproxySite {
	t.Helper()
	haproxy := rig.Foreign(t, "haproxy")
	s := &haproxySite{dir: t.TempDir(), listen: rig.FreePorts(t, 1)[0]}
	s.unpackSocat(t)
	foreign.WriteFile(t, s.path("hold"), holdScript, 0o700)
	statsLine := s.copyFromManual(t)

	s.cluster = rig.NewCluster(t, rig.Options{Direct: true})
	s.cluster.StartAll(t)
	table := s.cluster.CreateTables(t, 1)[0]
	s.cluster.Admin(t, 0, "rows put "+table+" key value")
	s.row = "/v1/tables/" + table + "/rows/key"

	config := fmt.Sprintf(`global
    %s
    maxconn 1000
listen db
    bind %s
    mode tcp
    balance roundrobin
    retries 0
    timeout connect 10s
    timeout client 1m
    timeout server 1m
`, statsLine, s.listen)
	for _, n := range s.cluster.Nodes {
		config += "    server " + n.ID + " " + n.Listen + "\n"
	}
	foreign.WriteFile(t, s.path("haproxy.cfg"), config, 0o600)
	rig.LaunchForeign(t, haproxy, "-db", "-f", s.path("haproxy.cfg"))
	rig.Eventually(t, rig.Patience, func() error {
		_, err := s.serversOut()
		return err
	})
	return s
}

func (s *haproxySite) path(name string) string { return filepath.Join(s.dir, name) }

func (s *haproxySite) unpackSocat(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("socat"); err == nil {
		return
	}
	const unpack = `dpkg --extract "$1"/socat_*.deb "$1" && cp "$1/usr/bin/socat" "$2" && "$2" -V`
	if err := rig.Run("sh", "-c", unpack, "sh", rig.DownloadPackages(t, "socat"), s.path("socat")); err != nil {
		t.Skipf("needs socat: %v", err)
	}
}

// copyFromManual takes the hooks and their script from the manual, and returns the line that HAProxy needs
// for them. Only the path of the socket is replaced.
func (s *haproxySite) copyFromManual(t *testing.T) (statsLine string) {
	t.Helper()
	printed, err := os.ReadFile("../../../../docs/reference/rolls.md")
	if err != nil {
		t.Fatal(err)
	}
	page := strings.ReplaceAll(string(printed), "/run/haproxy/admin.sock", s.path("admin.sock"))
	blocks, err := manual.Section(page, "Examples of hooks")
	if err != nil {
		t.Fatal(err)
	}
	s.hooks = blocks[0].Commands
	foreign.WriteFile(t, s.path("haproxy-state"), blocks[1].Commands, 0o700)
	return regexp.MustCompile("stats socket [^`]*").FindString(page)
}

// scene runs a subtest with some hooks in the operator's file. Each scene needs the state that the one before has left.
func (s *haproxySite) scene(t *testing.T, name, hooks string, run func(*testing.T)) {
	t.Helper()
	hasPassed := t.Run(name, func(t *testing.T) {
		s.cluster.Healthy(t, rig.Patience)
		foreign.WriteFile(t, s.path("config.toml"), "", 0o600)
		s.run(t, s.cluster.AsAdmin("context", "add", "prod")...)
		contexts, err := os.ReadFile(s.path("config.toml"))
		if err != nil {
			t.Fatal(err)
		}
		foreign.WriteFile(t, s.path("config.toml"), string(contexts)+"\n"+hooks, 0o600)
		run(t)
	})
	if !hasPassed {
		t.FailNow()
	}
}

func (s *haproxySite) command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	cmd := s.cluster.Command(t, args...)
	cmd.Dir = s.dir
	cmd.Env = append(cmd.Env, "TIDAL_CONFIG="+s.path("config.toml"), "PATH="+s.dir+":"+os.Getenv("PATH"))
	return cmd
}

func (s *haproxySite) run(t *testing.T, args ...string) {
	t.Helper()
	command := rig.StartBackground(t, s.command(t, args...))
	command.Exits(t, 0)
}

// holdScript is the program `hold NODE`, which leaves a step of the roll to the test. It names the node in one file,
// and awaits its exit code in another. It gives up after two minutes, so that it cannot outlive a failed test for long.
const holdScript = `#!/bin/sh
echo "$1" >wanted
for i in $(seq 1200); do [ -s code ] && break; sleep 0.1; done
code=$(cat code) && rm code && exit $code
`

func (s *haproxySite) startRoll(t *testing.T, flags ...string) *rig.Background {
	t.Helper()
	args := append([]string{"roll", "--yes", "--driver=exec", "--command=hold {node}"}, flags...)
	roll := rig.StartBackground(t, s.command(t, args...))
	t.Cleanup(func() { t.Logf("tidal roll\n%s", roll.Output()) })
	return roll
}

// awaitHold returns the node for which the roll runs holdScript.
func (s *haproxySite) awaitHold(t *testing.T) *rig.Node {
	t.Helper()
	at := -1
	rig.Eventually(t, rig.Patience, func() error {
		wanted, _ := os.ReadFile(s.path("wanted"))
		at = slices.IndexFunc(s.cluster.Nodes, func(n *rig.Node) bool { return n.ID+"\n" == string(wanted) })
		if at < 0 {
			return errors.New("the roll has not run its command")
		}
		return os.Remove(s.path("wanted"))
	})
	return s.cluster.Nodes[at]
}

func (s *haproxySite) endHold(t *testing.T, code int) {
	t.Helper()
	foreign.WriteFile(t, s.path("code"), fmt.Sprintln(code), 0o600)
	rig.Eventually(t, rig.Patience, func() error {
		if _, err := os.Stat(s.path("code")); err == nil {
			return errors.New("the command has not taken its exit code")
		}
		return nil
	})
}

func (s *haproxySite) restart(t *testing.T, n *rig.Node) {
	t.Helper()
	if err := n.Stop(rig.Patience); err != nil {
		t.Fatal(err)
	}
	n.Start(t, "")
	s.endHold(t, 0)
}

// startAbort returns once a running roll has noticed that it must abort.
func (s *haproxySite) startAbort(t *testing.T) *rig.Background {
	t.Helper()
	abort := rig.StartBackground(t, s.command(t, "roll", "abort"))
	abort.Prints(t, "is asked to abort")

	// The roll learns of the request when it renews its lock. The second renewal shows that the first is complete.
	s.awaitRenewal(t)
	s.awaitRenewal(t)
	return abort
}

func (s *haproxySite) awaitRenewal(t *testing.T) {
	t.Helper()
	client := s.cluster.AppClient(t)
	began := time.Now()
	rig.Eventually(t, rig.Patience, func() error {
		waited := time.Since(began)
		rolls, err := client.Rolls(t.Context())
		for i := range rolls {
			if silent, _ := rolls[i].Alone(); silent > 0 && silent < waited {
				return nil
			}
		}
		return errors.Join(err, errors.New("the roll has not renewed its lock"))
	})
}

// wantOut requires that exactly these nodes get no connections from HAProxy.
func (s *haproxySite) wantOut(t *testing.T, want ...string) {
	t.Helper()
	out, err := s.serversOut()
	if err != nil || !slices.Equal(out, want) {
		t.Fatalf("out of HAProxy are %v, want %v: %v", out, want, err)
	}
}

func (s *haproxySite) serversOut() ([]string, error) {
	conn, err := net.Dial("unix", s.path("admin.sock"))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	const onlyServers = "show stat db 4 -1\n"
	if _, err = io.WriteString(conn, onlyServers); err != nil {
		return nil, err
	}
	lines, err := csv.NewReader(conn).ReadAll()
	if err != nil || len(lines) != 1+len(s.cluster.Nodes) {
		return nil, errors.Join(err, fmt.Errorf("HAProxy lists %v", lines))
	}

	var out []string
	name, status := slices.Index(lines[0], "svname"), slices.Index(lines[0], "status")
	for _, server := range lines[1:] {
		if server[status] != "no check" {
			out = append(out, server[name])
		}
	}
	return out, nil
}

// haproxyReads is a client that opens a connection for each read, and never retries. Its results are valid after stop.
type haproxyReads struct {
	stop     func()
	count    int
	failures []error

	// firstFailure is closed as soon as a read has failed.
	firstFailure chan struct{}
}

func (s *haproxySite) startReading(t *testing.T) *haproxyReads {
	t.Helper()
	client := &http.Client{Timeout: rig.Patience, Transport: &http.Transport{TLSClientConfig: s.cluster.TLS.Clone(), DisableKeepAlives: true}}
	ctx, cancel := context.WithCancel(t.Context())
	var reader sync.WaitGroup
	reads := &haproxyReads{firstFailure: make(chan struct{}), stop: func() {
		cancel()
		reader.Wait()
	}}
	t.Cleanup(reads.stop)
	announceFailure := sync.OnceFunc(func() { close(reads.firstFailure) })

	reader.Go(func() {
		for ctx.Err() == nil {
			reads.count++
			if err := readRowOnce(client, "https://"+s.listen+s.row); err != nil {
				reads.failures = append(reads.failures, err)
				announceFailure()
			}
			sleep.For(ctx, 10*time.Millisecond)
		}
	})
	return reads
}

func readRowOnce(client *http.Client, url string) error {
	response, err := client.Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && string(body) != "value" {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return err
}

func (r *haproxyReads) wantNoFailure(t *testing.T) {
	t.Helper()
	r.stop()
	t.Logf("%d of %d reads have failed", len(r.failures), r.count)
	if len(r.failures) > 0 || r.count < 10 {
		t.Errorf("want at least 10 reads and no failure: %v", errors.Join(r.failures...))
	}
}
