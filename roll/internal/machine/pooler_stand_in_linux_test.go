package machine_test

// This file stands in for a PgBouncer and its target, so that the real script for poolers runs without either. The package
// e2e/interop/pooler has the real ones.

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/roll/internal/machine"
)

// These are the answers of the servers behind the pooler.
const (
	formerPrimary = "100.5"
	newPrimary    = "200.5"
	replica       = "replica"
)

// poolerProgram is the process that gets the signal. It lives until its input ends.
const poolerProgram = `trap 'rm -f paused; echo SIGUSR2 >>commands; interrupted=yes' USR2
: >started
while interrupted=; read -r _ || [ -n "$interrupted" ]; do :; done`

// psqlStandIn plays the console and the target. The files in its folder decide what they answer:
//
//	table.NAME     the answer to SHOW NAME
//	refusal.WORD   the error for a command, or for SHOW WORD
//	server.ADDRESS the answers to logins at the target, of which the last is repeated; ADDRESS is empty for the target itself
//	full           the console accepts no new connection
//	next.NAME      replaces table.NAME at RECONNECT
const psqlStandIn = `#!/bin/sh
cd DIR
execute() {
	echo "$1" >>commands
	set -- $(echo "$1" | tr a-z A-Z)
	for refusal in "refusal.$1$2" "refusal.$2"; do
		if [ -e "$refusal" ]; then echo "ERROR:  $(cat "$refusal")"; return 1; fi
	done
	case $1:$2 in
	SHOW:STATE) if [ -e paused ]; then printf 'key\tvalue\nactive\tno\n'; else cat table.STATE; fi ;;
	SHOW:CONFIG) printf 'dns_max_ttl\t%s\n' "$(cat dns_max_ttl)" | cat table.CONFIG - ;;
	SHOW:*) cat "table.$2" ;;
	SET:*) echo "$4" | tr -d "'" >"ttl.$$" && mv "ttl.$$" dns_max_ttl ;;
	PAUSE:) : >paused ;;
	RESUME:) rm paused 2>/dev/null || { echo 'ERROR:  pooler is not paused'; return 1; } ;;
	RECONNECT:) [ ! -e next.SERVERS ] || mv next.SERVERS table.SERVERS ;;
	esac
}

for last; do :; done
case $* in
*unwanted=*)
	echo "login $PGHOSTADDR" >>commands
	logins=$(grep -c gset) answers=$(cat "server.$PGHOSTADDR") || exit 2
	set -- $answers
	for _ in $(seq "$logins"); do
		[ "$1" != hang ] || { echo $$ >>hanging; while [ -e hanging ]; do sleep 0.1; done; exit 2; }
		[ "$1" != down ] || { echo 'psql: error: connection refused' >&2; exit 2; }
		echo "$1"
		[ $# = 1 ] || shift
	done
	;;
*)
	[ ! -e full ] || { echo 'psql: error: timeout expired' >&2; exit 2; }
	case $* in *' -c '*) execute "$last"; exit ;; esac

	echo $$ >>sessions
	while read -r line; do
		case $line in
		*:ERROR) line=${line#* }; echo "${line%:ERROR}$has_failed" ;;
		?echo*) echo "${line#* }" ;;
		*) if execute "${line%;}"; then has_failed=false; else has_failed=true; fi ;;
		esac
	done
	;;
esac`

// standInPooler is a machine with one process of PgBouncer. Its clock stands still until the test moves it.
type standInPooler struct {
	fakeShell

	machine.Pooler

	t     *testing.T
	pid   string
	terms machine.HoldTerms
}

func newStandInPooler(t *testing.T) *standInPooler {
	t.Helper()
	t.Parallel()

	shell := fakeShell{dir: t.TempDir()}
	p := &standInPooler{
		fakeShell: shell,
		Pooler:    machine.New(shell).Pooler("6432"),
		t:         t,
		terms:     machine.HoldTerms{Database: "app", User: "app", FormerPrimary: formerPrimary, DrainLimit: 9 * time.Second, Limit: 20 * time.Second},
	}
	p.startProcess()

	process := "proc/" + p.pid
	for name, content := range map[string]string{
		"ssh":         "#!/bin/sh\n" + `for command; do :; done; sh -c "$command"`,
		"setpriv":     "#!/bin/sh\n" + `shift 6; exec "$@"`,
		"systemd-run": "#!/bin/sh\nexit 1",
		"getent":      "#!/bin/sh\ncat " + shell.dir + "/resolved",
		"psql":        strings.ReplaceAll(psqlStandIn, "DIR", shell.dir),

		"proc/net/tcp":                      "0: 00000000:1920 00000000:0000 0A 0:0 0:0 0 0 0 11\n",
		"proc/net/unix":                     "0: 2 0 10000 1 1 12 /socket/.s.PGSQL.6432\n",
		process + "/comm":                   "pgbouncer\n",
		process + "/status":                 "Uid:\t1\t1\nGid:\t1\t1\nGroups:\t1\n",
		process + "/limits":                 "Max processes  9  9  processes\nMax open files  1024  524288  files\n",
		process + "/fd/socket:[11]":         "",
		process + "/fd/socket:[12]":         "",
		process + "/root/etc/pgbouncer.ini": "[pgbouncer]\n",

		"dns_max_ttl": "15",
		"server.":     formerPrimary,
	} {
		p.set(name, content)
	}

	p.setClock(0)
	p.setTable("VERSION", "version", "PgBouncer")
	p.setTable("STATE", "key value", "active yes")
	p.setTable("CONFIG", "key value", "conffile /etc/pgbouncer.ini")
	p.setTable("POOLS", "database user")
	p.setTable("DNS_HOSTS", "hostname ttl addrs")
	p.setTarget("10.0.0.9")
	p.setServers()

	t.Cleanup(p.endGuards)
	return p
}

func (p *standInPooler) startProcess() {
	process := exec.CommandContext(p.t.Context(), "sh", "-c", poolerProgram)
	process.Dir = p.dir
	if _, err := process.StdinPipe(); err != nil {
		p.t.Fatal(err)
	}
	if err := process.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { _ = process.Wait() }) // The end of the test has killed it.

	p.pid = strconv.Itoa(process.Process.Pid)
	awaitCondition(p.t, func() bool { return p.has("started") })
}

// endGuards cancels what still runs, and waits until nothing can write to the test's folder.
func (p *standInPooler) endGuards() {
	if p.has(p.fileOfHold("state")) {
		p.set(p.fileOfHold("cancel"), "")
	}

	// A session lasts as long as its guard.
	pids := strings.Fields(p.read("sessions") + " " + p.read(p.fileOfHold("guard.pid")) + " " + p.read(p.fileOfHold("spare.pid")))
	awaitCondition(p.t, func() bool { return !slices.ContainsFunc(pids, isAlive) })
}

func isAlive(pid string) bool {
	status, err := os.ReadFile("/proc/" + pid + "/status")
	return err == nil && !strings.Contains(string(status), "zombie")
}

// set replaces a file at once, because the script may be reading it.
func (p *standInPooler) set(name, content string) {
	p.write(p.t, name+".new", content)
	if err := os.Rename(filepath.Join(p.dir, name+".new"), filepath.Join(p.dir, name)); err != nil {
		p.t.Fatal(err)
	}
}

func (p *standInPooler) remove(name string) {
	if err := os.Remove(filepath.Join(p.dir, name)); err != nil {
		p.t.Fatal(err)
	}
}

func (p *standInPooler) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(p.dir, name)) // A missing file counts as empty.
	return strings.TrimSpace(string(text))
}

func (p *standInPooler) has(name string) bool {
	_, err := os.Stat(filepath.Join(p.dir, name))
	return err == nil
}

func (p *standInPooler) fileOfHold(name string) string { return filepath.Join("holds", p.pid, name) }

func (p *standInPooler) setClock(elapsed time.Duration) {
	p.set("proc/uptime", fmt.Sprintf("%.2f 0\n", 1000+elapsed.Seconds()))
}

func table(rows ...string) string {
	return strings.ReplaceAll(strings.Join(rows, "\n"), " ", "\t") + "\n"
}

func (p *standInPooler) setTable(name string, rows ...string) { p.set("table."+name, table(rows...)) }

// setTarget gives the databases app and twin one target, and the database reads another.
func (p *standInPooler) setTarget(host string) {
	p.setTable("DATABASES", "name host port database", "reads 10.0.0.8 5432 app", "app "+host+" 5432 app", "twin "+host+" 5432 twin")
}

const headingsOfServers = "database state addr close_needed"

func (p *standInPooler) setServers(rows ...string) {
	p.setTable("SERVERS", append([]string{headingsOfServers}, rows...)...)
}

// count tells how often the pooler or its target has got a command.
func (p *standInPooler) count(command string) int {
	count := 0
	for line := range strings.SplitSeq(p.read("commands"), "\n") {
		if strings.TrimSpace(line) == command {
			count++
		}
	}
	return count
}

// awaitRounds waits until a guard has sent a command often enough to have acted on its present answer.
func (p *standInPooler) awaitRounds(command string) {
	p.t.Helper()
	wanted := p.count(command) + 3
	awaitCondition(p.t, func() bool { return p.count(command) >= wanted })
}

func (p *standInPooler) awaitFile(name, content string) {
	p.t.Helper()
	awaitCondition(p.t, func() bool { return p.has(name) && p.read(name) == content })
}

func signal(pid string, sent syscall.Signal) error {
	number, err := strconv.Atoi(pid)
	if err != nil {
		return err
	}
	return syscall.Kill(number, sent)
}

func (p *standInPooler) mustSignal(pid string, sent syscall.Signal) {
	if err := signal(pid, sent); err != nil {
		p.t.Fatal(err)
	}
}

func (p *standInPooler) kill(pids ...string) {
	for _, pid := range pids {
		p.mustSignal(pid, syscall.SIGKILL)
		awaitCondition(p.t, func() bool { return !isAlive(pid) })
	}
}
