package pooler_test

// This file builds machines from namespaces. Each has its own address, its own processes, its own /run, and an sshd.

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/kit/shelltext"
)

// bootScript takes the machine's folder and the command of sshd. That becomes process 1, so its end ends all others.
const bootScript = `set -e
mount --make-rslave /
mount -t proc proc /proc
mount -t tmpfs -o mode=755 tmpfs /run
mount -t tmpfs tmpfs /dev/shm
mkdir /run/sshd
ln -s "$1" /run/machine
shift
exec "$@"
`

// serviceManagerScript stands in for systemctl. A service is a script in the machine's folder.
const serviceManagerScript = `#!/bin/sh
set -e
cd /run/machine
verb=$1
service=$2

if [ "$verb" = restart ]; then
	pid=$(cat "$service.pid")
	kill "$pid"
	while [ -e "/proc/$pid" ]; do sleep 0.1; done
fi

setsid sh "$service.service" >>"$service.log" 2>&1 </dev/null &
echo $! >"$service.pid"
`

// sudoScript stands in for sudo, because the operator logs in as root.
const sudoScript = `#!/bin/sh
[ "$1" != -n ] || shift
[ "$1" = -u ] || exec "$@"

user=$2
shift 2
exec setpriv --reuid="$user" --regid="$user" --init-groups "$@"
`

// serverSettingsOfSSH takes the folder of the keys, and the search path. The default key exchange takes much more CPU time.
// With the user's own home, each login would run that user's .bashrc, which can be slow or hang.
const serverSettingsOfSSH = `HostKey %[1]s/host
AuthorizedKeysFile %[1]s/user.pub
SetEnv PATH=%[2]s HOME=%[1]s
PidFile none
StrictModes no
UsePAM no
PasswordAuthentication no
PermitRootLogin yes
KexAlgorithms curve25519-sha256
`

// clientSettingsOfSSH takes the folder of the keys.
const clientSettingsOfSSH = `User root
IdentityFile %[1]s/user
IdentitiesOnly yes
UserKnownHostsFile %[1]s/known_hosts
StrictHostKeyChecking yes
`

// machineRoom has what all machines share: the network, the keys of ssh, and a few programs.
type machineRoom struct {
	folder       string
	network      *rig.Network
	machineCount int
}

func newMachineRoom(t *testing.T, capacity int) *machineRoom {
	t.Helper()
	network := rig.NewNetwork(t, capacity)

	folder, err := os.MkdirTemp("", "tidal-pooler-") //nolint:usetesting // The user postgres cannot enter t.TempDir.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(folder) })

	room := &machineRoom{folder: folder, network: network}
	mustRun(t, "install", "-d", "-m", "755", folder, room.path("ssh"), room.path("server-programs"), room.path("operator-programs"))

	foreign.WriteFile(t, room.path("server-programs/service-manager"), serviceManagerScript, 0o755)
	foreign.WriteFile(t, room.path("server-programs/sudo"), sudoScript, 0o755)
	room.prepareSSH(t)

	return room
}

func (r *machineRoom) path(name string) string { return filepath.Join(r.folder, name) }

func (r *machineRoom) searchPathOfServers() string {
	return r.path("server-programs") + ":/usr/sbin:/usr/bin:/sbin:/bin"
}

func (r *machineRoom) prepareSSH(t *testing.T) {
	t.Helper()

	for _, key := range []string{"ssh/host", "ssh/user"} {
		mustRun(t, foreign.Tool(t, "ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-f", r.path(key))
	}

	hostKey := mustReadFile(t, r.path("ssh/host.pub"))
	foreign.WriteFile(t, r.path("ssh/known_hosts"), "* "+hostKey, 0o600)

	foreign.WriteFile(t, r.path("ssh/sshd_config"), fmt.Sprintf(serverSettingsOfSSH, r.path("ssh"), r.searchPathOfServers()), 0o600)
	foreign.WriteFile(t, r.path("ssh/ssh_config"), fmt.Sprintf(clientSettingsOfSSH, r.path("ssh")), 0o600)

	realClient := shelltext.Join([]string{foreign.Tool(t, "ssh"), "-F", r.path("ssh/ssh_config")})
	foreign.WriteFile(t, r.path("operator-programs/ssh"), "#!/bin/sh\nexec "+realClient+" \"$@\"\n", 0o755)
}

// machine is a running machine. It shares the files outside /run with all others.
type machine struct {
	room         *machineRoom
	name         string
	host         string
	folder       string // It belongs to the user postgres.
	networkIndex int
	sshd         *harness.Process
}

// bootMachine starts a machine, which is switched off with all its processes when the test ends.
func (r *machineRoom) bootMachine(t *testing.T, name string) *machine {
	t.Helper()

	booted := &machine{room: r, name: name, host: r.network.Address(r.machineCount), folder: r.path(name), networkIndex: r.machineCount}
	r.machineCount++
	makeFolderOfPostgres(t, booted.folder)

	sshd := []string{foreign.Tool(t, "sshd"), "-D", "-e", "-f", r.path("ssh/sshd_config")}
	words := slices.Concat(r.network.Enter(booted.networkIndex), []string{"sh", "-c", bootScript, "sh", booted.folder}, sshd)

	command := exec.Command(words[0], words[1:]...)
	command.Env = []string{"PATH=" + r.searchPathOfServers()}
	command.SysProcAttr = &syscall.SysProcAttr{
		Pdeathsig:  syscall.SIGKILL,
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNS | syscall.CLONE_NEWIPC,
	}

	var err error
	booted.sshd, err = harness.Start(command, booted.path("sshd.log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { booted.switchOff(t) })

	booted.awaitPort(t, 22)
	return booted
}

func (m *machine) switchOff(t *testing.T) {
	t.Helper()
	m.sshd.Kill()

	if !t.Failed() {
		return
	}

	logs, _ := filepath.Glob(m.path("*.log")) // The pattern is valid.
	for _, log := range logs {
		t.Logf("%s on %s:\n%s", filepath.Base(log), m.name, harness.Tail(log, 15))
	}
}

func (m *machine) path(name string) string { return filepath.Join(m.folder, name) }

func (m *machine) address(port int) string { return net.JoinHostPort(m.host, strconv.Itoa(port)) }

// pathFromOutside returns the path by which the test reaches a file that only the machine sees.
func (m *machine) pathFromOutside(path string) string {
	return filepath.Join("/proc", strconv.Itoa(m.sshd.PID()), "root", path)
}

func (m *machine) awaitPort(t *testing.T, port int) {
	t.Helper()

	rig.Eventually(t, rig.Patience, func() error {
		connection, err := net.DialTimeout("tcp", m.address(port), time.Second)
		if err != nil {
			return err
		}

		return connection.Close()
	})
}

// command returns a command that root runs on the machine.
func (m *machine) command(words ...string) *exec.Cmd {
	enter := []string{"--target", strconv.Itoa(m.sshd.PID()), "--net", "--mount", "--pid", "--ipc"}

	command := exec.Command("nsenter", slices.Concat(enter, words)...)
	command.Env = []string{"PATH=" + m.room.searchPathOfServers()}

	return command
}

func (m *machine) run(words ...string) error {
	output, err := m.command(words...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%q on %s: %w: %s", words, m.name, err, output)
	}

	return nil
}

func (m *machine) mustRun(t *testing.T, words ...string) {
	t.Helper()

	if err := m.run(words...); err != nil {
		t.Fatal(err)
	}
}

// signal sends a signal such as KILL to processes, whose ids are those that the machine itself sees.
func (m *machine) signal(t *testing.T, signalName string, pids ...string) {
	t.Helper()

	m.mustRun(t, slices.Concat([]string{"kill", "-s", signalName}, pids)...)
}

func (m *machine) startService(t *testing.T, name string, words ...string) {
	t.Helper()

	foreign.WriteFile(t, m.path(name+".service"), "exec "+shelltext.Join(words)+"\n", 0o644)
	m.mustRun(t, "service-manager", "start", name)
}

// asPostgres returns a command line that runs another one as the user postgres.
func asPostgres(words ...string) []string {
	return slices.Concat([]string{"setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"}, words)
}

func makeFolderOfPostgres(t *testing.T, path string) {
	t.Helper()

	mustRun(t, "install", "-d", "-m", "755", "-o", "postgres", "-g", "postgres", path)
}

func mustRun(t *testing.T, program string, args ...string) {
	t.Helper()

	if err := rig.Run(program, args...); err != nil {
		t.Fatal(err)
	}
}

func mustReadFile(t *testing.T, path string) string {
	t.Helper()

	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	return string(content)
}
