package machine_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/machine"
)

// These are addresses as /proc/net/tcp prints them.
const (
	everywhere   = "00000000"
	loopback     = "0100007F"
	loopbackIPv6 = "00000000000000000000000001000000"
)

// These are control groups.
const (
	inSession   = "user.slice/user-0.slice/session-4.scope"
	inContainer = "system.slice/docker.service"
)

// loginPID is the process of sshd that serves a login.
const loginPID = 50

// process listens on a port. Its group is a control group, or the name of a service.
type process struct {
	program, group string
	address        string
	port, parent   int
}

// systemctl knows a few units by their names. The Debian systems of e2e/deploy have the real one.
const systemctl = `for unit; do :; done
case $2:$unit in
*WantedBy*:enabled*.service | *WantedBy*:trigger.socket) echo multi-user.target ;;
*WantedBy*:wanted.service) echo enabled.service ;;
*TriggeredBy:triggered.service | *TriggeredBy:docker.service) echo trigger.socket ;;
*TriggeredBy:pooler.service) echo disabled.socket ;;
*BusName:bus.service) echo org.example ;;
*UnitFileState:static.service) echo static ;;
*UnitFileState:*) echo disabled ;;
esac`

// fakeShell runs the real scripts, with a folder in place of /proc and /var/lib, and with stand-ins for ssh and systemctl.
type fakeShell struct{ dir string }

func (fakeShell) Fill(command string) (string, error) { return command, nil }

func (s fakeShell) Run(ctx context.Context, line string, _ time.Duration) machine.Result {
	intoFolder := strings.NewReplacer("/proc/", s.dir+"/proc/", "/var/lib/", s.dir+"/", "/etc/dnf/", s.dir+"/dnf.d/",
		"/usr/share/dnf5/", s.dir+"/dnf5/", "/run/tidal-hold", s.dir+"/holds", "/usr/lib/postgresql/", s.dir+"/postgresql/")
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", intoFolder.Replace(line))
	cmd.Env = []string{"PATH=" + s.dir + ":" + os.Getenv("PATH")}
	output, err := cmd.Output()
	_ = os.WriteFile(filepath.Join(s.dir, "output"), output, 0o600) // A test that needs it fails without it.
	return machine.Result{Stdout: string(output), Err: err, FailureOutput: string(output), FailureSummary: fmt.Sprint(err)}
}

func (s fakeShell) write(t *testing.T, name, content string) {
	t.Helper()
	path := filepath.Join(s.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o700); err != nil {
		t.Fatal(err)
	}
}

// machineWith returns a machine whose login prints a greeting and a farewell.
func machineWith(t *testing.T, processes ...process) machine.Machine {
	t.Helper()
	shell := fakeShell{dir: t.TempDir()}
	shell.write(t, "ssh", "#!/bin/sh\n"+`for command; do :; done; printf Welcome; sh -c "$command"; code=$?; echo Bye; exit $code`)
	shell.write(t, "systemctl", "#!/bin/sh\n"+systemctl)
	shell.write(t, "proc/sys/net/ipv4/ip_local_port_range", "32768\t60999\n")
	shell.write(t, fmt.Sprintf("proc/%d/cmdline", loginPID), "sshd: root@pts/0")

	table := "sl local_address rem_address st\n"
	for i, p := range processes {
		pid := 100 + i
		table += fmt.Sprintf("%d: %s:%04X 00000000:0000 0A 0:0 0:0 0 0 0 %d\n", i, p.address, p.port, pid)
		if !strings.Contains(p.group, "/") {
			p.group = "system.slice/" + p.group + ".service"
		}

		folder := fmt.Sprintf("proc/%d/", pid)
		shell.write(t, folder+"comm", filepath.Base(p.program)+"\n")
		shell.write(t, folder+"cmdline", p.program)
		shell.write(t, folder+"cgroup", "1:name=systemd:/\n0::/"+p.group+"\n")
		shell.write(t, folder+"status", fmt.Sprintf("PPid:\t%d\n", p.parent))
		shell.write(t, folder+"fd/0", "")
		if err := os.Symlink(fmt.Sprintf("socket:[%d]", pid), filepath.Join(shell.dir, folder, "fd/3")); err != nil {
			t.Fatal(err)
		}
	}
	shell.write(t, "proc/net/tcp", table)
	return machine.New(shell)
}

// lostBetween compares two states of a machine as a roll does.
func lostBetween(t *testing.T, before, after machine.Machine) string {
	t.Helper()
	had := before.Facts(t.Context(), "a")
	has := after.Facts(t.Context(), "a")
	if unread := slices.Concat(had.Unread, has.Unread); len(unread) > 0 {
		t.Fatal(unread)
	}

	var missing []facts.Missing
	for _, fact := range had.Facts {
		if !slices.Contains(has.Facts, fact) {
			missing = append(missing, facts.Missing{Fact: fact})
		}
	}
	var lost []string
	for _, fact := range after.Unexplained(t.Context(), "a", missing) {
		lost = append(lost, fact.Name)
	}
	return strings.Join(lost, "; ")
}

func TestOnlyAServiceThatIsGoneIsALoss(t *testing.T) {
	on := func(group string, port int) process { return process{"server", group, everywhere, port, 1} }
	for name, test := range map[string]struct {
		before, after []process
		lost          string
	}{
		"a disabled unit":        {before: []process{on("pooler", 6432)}, lost: "the network port 6432 of pooler.service"},
		"a unit's instance":      {before: []process{on("enabled@a", 80)}, lost: "the network port 80 of enabled@.service"},
		"a daemon by hand":       {before: []process{on(inSession, 6432)}, lost: "the network port 6432 of server"},
		"one without a session":  {before: []process{on("ssh", 6432)}, lost: "the network port 6432 of server"},
		"a container":            {before: []process{{"docker-proxy", inContainer, everywhere, 80, 1}}, lost: "the network port 80 of docker-proxy"},
		"a service on loopback":  {before: []process{{"x", "enabled", loopbackIPv6, 80, 1}}, lost: "the loopback port 80 of enabled.service"},
		"a fixed high port":      {before: []process{on("enabled", 50051)}, lost: "the network port 50051 of enabled.service"},
		"a service on demand":    {before: []process{on("triggered", 631), on("bus", 632), on("dbus", 633)}},
		"a helper of NFS":        {before: []process{on("static", 40000)}},
		"forwardings":            {before: []process{{"sshd: root", inSession, loopback, 6010, 1}, {"ssh", inSession, loopback, 8080, 1}}},
		"a program of a login":   {before: []process{{"python3", inSession, everywhere, 8000, loginPID}}},
		"the rest of an editor":  {before: []process{{"node", inSession, loopback, 40000, 1}}},
		"a random port":          {before: []process{on("enabled", 40000)}, after: []process{on("enabled", 40001)}},
		"another process serves": {before: []process{on(inSession, 6432)}, after: []process{on("enabled", 6432)}},
		"a wider address":        {before: []process{{"x", "enabled", loopback, 80, 1}}, after: []process{on("enabled", 80)}},
		"only loopback is left": {
			before: []process{on("enabled", 80)},
			after:  []process{{"x", "enabled", loopback, 80, 1}},
			lost:   "the network port 80 of enabled.service",
		},
		"one of two high ports": {
			before: []process{on("enabled", 50051), on("enabled", 50052)},
			after:  []process{on("enabled", 50051)},
			lost:   "the network port 50052 of enabled.service",
		},
	} {
		t.Run(name, func(t *testing.T) {
			if lost := lostBetween(t, machineWith(t, test.before...), machineWith(t, test.after...)); lost != test.lost {
				t.Errorf("lost %q, want %q", lost, test.lost)
			}
		})
	}
}

func TestServicesThatNoBootStartsAreNamed(t *testing.T) {
	var processes []process
	for i, group := range []string{"enabled", "wanted", "triggered", "pooler", "static", inSession} {
		processes = append(processes, process{"server", group, everywhere, 1000 + i, 1})
	}

	got, err := machineWith(t, processes...).ServicesNotStartedAtBoot(t.Context())
	want := []string{"pooler.service (port 1003) is not enabled", "static.service (port 1004) is not enabled", "server (port 1005) was started by hand"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}

func TestMachineThatRefusesTheScriptIsUnread(t *testing.T) {
	for name, login := range map[string]string{"a forced command": "exit 0", "limited sudo": "exit 1"} {
		shell := fakeShell{dir: t.TempDir()}
		shell.write(t, "ssh", "#!/bin/sh\n"+login)

		set := machine.New(shell).Facts(t.Context(), "a")
		if why := set.WhyUnread("listening services"); !strings.Contains(why, "the right to run `sudo sh`") {
			t.Errorf("%s: the reason is %q", name, why)
		}
	}
}
