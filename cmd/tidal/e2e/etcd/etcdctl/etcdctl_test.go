package etcdctl_test

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/etcd/fleet"
	"tidal/cmd/tidal/e2e/tier"
)

type shell struct {
	*testing.T

	cluster *fleet.Tidal
}

func (s shell) command(line string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(s.Context(), 3*time.Minute)
	s.Cleanup(cancel)
	f := s.cluster.ClientFiles()
	cmd := exec.CommandContext(ctx, fleet.Tool(s.T, "etcdctl"), strings.Fields(line)...)
	cmd.Env = append(os.Environ(), "ETCDCTL_ENDPOINTS="+strings.Join(s.cluster.URLs(), ","),
		"ETCDCTL_CACERT="+f.CA, "ETCDCTL_CERT="+f.Cert, "ETCDCTL_KEY="+f.Key)
	return cmd
}

// prints runs a command with an input, requires success and an output that matches, and returns the submatches.
func (s shell) prints(line, input, pattern string) []string {
	s.Helper()
	cmd := s.command(line)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	match := regexp.MustCompile(pattern).FindStringSubmatch(string(out))
	if err != nil || match == nil {
		s.Fatalf("etcdctl %s: %v; want %q in:\n%s", line, err, pattern, out)
	}
	return match
}

// background starts a command. expect waits for its next line, and interrupt ends it as Ctrl-C does.
func (s shell) background(line string) (expect func(prefix string), interrupt func()) {
	s.Helper()
	cmd := s.command(line)
	out, err := cmd.StdoutPipe()
	fleet.Must(s.T, err)
	fleet.Must(s.T, cmd.Start())
	interrupt = func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
	}
	s.Cleanup(interrupt)
	lines := bufio.NewScanner(out)
	return func(prefix string) {
		s.Helper()
		if !lines.Scan() || !strings.HasPrefix(lines.Text(), prefix) {
			s.Fatalf("etcdctl %s printed %q, want %q", line, lines.Text(), prefix)
		}
	}, interrupt
}

// awaitKeys waits until a prefix has so many keys.
func (s shell) awaitKeys(prefix string, n int) {
	s.Helper()
	fleet.Await(s.T, "the keys of "+prefix, func(context.Context) error {
		out, err := s.command("get --keys-only --prefix " + prefix).Output()
		if err == nil && len(strings.Fields(string(out))) != n {
			err = os.ErrNotExist
		}
		return err
	})
}

func TestEtcdctlWorks(t *testing.T) {
	cluster := fleet.StartTidal(t, fleet.MutualTLS)
	for _, c := range []struct {
		name string
		run  func(shell)
	}{
		{"rows", rows},
		{"txn", txn},
		{"watch", watch},
		{"lease", lease},
		{"lock", lock},
		{"elect", elect},
		{"cluster", describe},
		{"unimplemented", unimplemented},
		{"perf", perf},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(shell{t, cluster}) })
	}
}

func rows(s shell) {
	first := s.prints("put rows/a 1 -w json", "", `"revision":(\d+)`)[1]
	s.prints("put rows/a 2 --prev-kv", "", `^OK\nrows/a\n1\n$`)
	second := s.prints("put rows/b 3 -w json", "", `"revision":(\d+)`)[1]
	s.prints("get rows/ --prefix --order DESCEND", "", `^rows/b\n3\nrows/a\n2\n$`)
	s.prints("get rows/a --rev "+first, "", `^rows/a\n1\n$`)
	s.prints("get rows/a --consistency s", "", `^rows/a\n2\n$`)
	s.prints("compaction "+second, "", `compacted revision`)
	s.prints("del rows/ --prefix", "", `^2\n$`)
}

func txn(s shell) {
	const script = "mod(\"txn\") = \"0\"\n\nput txn new\n\nget txn\n\n"
	s.prints("txn", script, `^SUCCESS\n\nOK\n$`)
	s.prints("txn", script, `^FAILURE\n\ntxn\nnew\n$`)
}

func watch(s shell) {
	revision := s.prints("put watch/a 1 -w json", "", `"revision":(\d+)`)[1]
	expect, _ := s.background("watch watch/ --prefix --rev " + revision)
	s.prints("del watch/a", "", `^1\n$`)
	for _, line := range []string{"PUT", "watch/a", "1", "DELETE", "watch/a"} {
		expect(line)
	}
}

func lease(s shell) {
	id := s.prints("lease grant 60", "", `lease (\w+) granted with TTL\(60s\)`)[1]
	s.prints("put leased 1 --lease "+id, "", `OK`)
	s.prints("lease timetolive --keys "+id, "", `remaining\(\d+s\), attached keys\(\[leased\]\)`)
	s.prints("lease keep-alive --once "+id, "", `keepalived with TTL\(60\)`)
	s.prints("lease list", "", id)
	s.prints("lease revoke "+id, "", `revoked`)
	s.prints("get leased", "", `^$`)
	s.prints("lease timetolive "+id, "", `already expired`)
	s.prints("put expires 1 --lease "+s.prints("lease grant 5", "", `lease (\w+)`)[1], "", `OK`)
	s.awaitKeys("expires", 0)
}

func lock(s shell) {
	holds, release := s.background("lock mutex")
	holds("mutex/")
	waits, _ := s.background("lock mutex")
	s.awaitKeys("mutex/", 2)
	release()
	waits("mutex/")
	s.awaitKeys("mutex/", 1)
	s.prints("lock other echo inside", "", `^inside\n$`)
}

func elect(s shell) {
	first, resign := s.background("elect vote one")
	first("vote/")
	observed, _ := s.background("elect --listen vote")
	observed("vote/")
	observed("one")
	second, _ := s.background("elect vote two")
	s.awaitKeys("vote/", 2)
	resign()
	second("vote/")
	observed("vote/")
	observed("two")
}

func describe(s shell) {
	s.prints("endpoint health --cluster", "", `^(.* is healthy.*\n){3}$`)
	if out := s.prints("endpoint status", "", `^(.*, 3\.6\.0, .*\n){3}$`)[0]; strings.Count(out, ", true, false,") != 1 {
		s.Errorf("want one leader in:\n%s", out)
	}
	s.prints("member list", "", `^(\w+, started, [abc], .*\n){3}$`)
	s.prints("alarm list", "", `^$`)
	s.prints("defrag", "", `Finished`)
}

func unimplemented(s shell) {
	for line, command := range map[string]string{
		"member remove 1": "tidal node remove", "snapshot save " + s.TempDir() + "/db": "tidal backup create", "user list": "tidal access",
	} {
		cmd := s.command(line)
		cmd.Env = append(cmd.Env, "ETCDCTL_ENDPOINTS="+s.cluster.URLs()[0]) // a snapshot takes one endpoint
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), command) {
			s.Errorf("etcdctl %s: %v; want a failure that names %s:\n%s", line, err, command, out)
		}
	}
}

// The check opens 50 connections to each endpoint, and its first requests wait for the handshakes. With three endpoints
// on a machine of two cores that alone exceeds the limit for the slowest request, also against etcd.
// Its verdicts on speed depend on the machine, so only the soak tier demands them.
func perf(s shell) {
	cmd := s.command("check perf")
	cmd.Env = append(cmd.Env, "ETCDCTL_ENDPOINTS="+s.cluster.URLs()[0])
	out, err := cmd.CombinedOutput()
	verdict := regexp.MustCompile(`(?s)(PASS|FAIL): .*`).Find(out)
	passed := err == nil && strings.HasSuffix(string(verdict), "\nPASS\n")
	onlySlow := strings.Contains(string(verdict), "Throughput") && !strings.Contains(string(verdict), "ERROR(")
	if !passed && (!onlySlow || tier.Is(s.T, tier.Soak)) {
		s.Fatalf("etcdctl check perf: %v\n%s", err, verdict)
	}
	tier.Figuref(s.T, "etcdctl check perf: %q", verdict)
}
