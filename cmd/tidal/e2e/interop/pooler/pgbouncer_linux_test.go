package pooler_test

// This file runs PgBouncer, and uses its console.

import (
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	defaultPoolerPort = 6432

	// The test uses the console as this user. tidal does not know it.
	consoleUser     = "inspector"
	consolePassword = "password-of-inspector"
)

// generalSettingsOfPgBouncer takes the list of databases, the port, the folder of the socket, and the file of passwords.
// Each query that waits needs a connection of its own, so the limit of clients is high.
const generalSettingsOfPgBouncer = `%%include %s

[pgbouncer]
listen_addr = *
listen_port = %d
unix_socket_dir = %s
auth_file = %s
auth_type = scram-sha-256
admin_users = ` + consoleUser + `
pool_mode = transaction
max_client_conn = 1000
log_connections = 0
log_disconnections = 0
`

// debianPgBouncer returns the machine's own version. Debian 12 has 1.18, which cannot pool prepared statements.
func debianPgBouncer(t *testing.T) string {
	t.Helper()

	return rig.Foreign(t, "pgbouncer")
}

func newPgBouncer(t *testing.T) string {
	t.Helper()

	return filepath.Join(rig.Foreign(t, "pgbouncer-newest"), "pgbouncer")
}

// poolerSetup describes a PgBouncer, and how its clients use it.
type poolerSetup struct {
	name    string
	machine *machine
	port    int
	program string

	targetHost string
	targetPort int

	settings            []string // These are further lines of the section pgbouncer.
	extraProcesses      int      // They share the port by so_reuseport.
	databaseOptions     string   // They follow the target in the line of the database.
	usesAuthQuery       bool
	hasWildcardDatabase bool

	clientsTrustBundle string // Without it, the clients use no TLS.
	clientsPrepare     bool
}

// pooler is a running PgBouncer. It ends with its machine.
type pooler struct {
	poolerSetup

	processes []*poolerProcess
}

// poolerProcess is one process of a pooler. Each has a console of its own.
type poolerProcess struct {
	pooler       *pooler
	serviceName  string
	socketFolder string
	console      *pgconn.PgConn
}

func startPooler(t *testing.T, setup poolerSetup) *pooler {
	t.Helper()
	needRunnableByPostgres(t, setup.machine, setup.program)

	started := &pooler{poolerSetup: setup}
	makeFolderOfPostgres(t, setup.machine.path(setup.name))

	databaseName := applicationDatabase
	if setup.hasWildcardDatabase {
		databaseName = "*"
	}
	databases := fmt.Sprintf("[databases]\n%s = host=%s port=%d %s\n", databaseName, setup.targetHost, setup.targetPort, setup.databaseOptions)
	foreign.WriteFile(t, started.databasesPath(), databases, 0o644)

	passwords := fmt.Sprintf("%q %q\n", applicationUser, applicationPassword)
	if setup.usesAuthQuery {
		passwords = fmt.Sprintf("%q %q\n", lookupUser, lookupPassword)
	}
	passwords += fmt.Sprintf("%q %q\n", consoleUser, consolePassword)
	foreign.WriteFile(t, started.path("passwords.txt"), passwords, 0o644)

	for number := range 1 + setup.extraProcesses {
		started.processes = append(started.processes, started.startProcess(t, number))
	}

	return started
}

// needRunnableByPostgres skips the test if that user cannot enter the checkout, as in the home of root.
func needRunnableByPostgres(t *testing.T, server *machine, program string) {
	t.Helper()

	if err := server.run(asPostgres("test", "-x", program)...); err != nil {
		t.Skipf("needs programs that the user postgres may run: %v", err)
	}
}

func (p *pooler) startProcess(t *testing.T, number int) *poolerProcess {
	t.Helper()

	process := &poolerProcess{
		pooler:       p,
		serviceName:  fmt.Sprintf("%s-%d", p.name, number),
		socketFolder: p.path(strconv.Itoa(number)),
	}
	makeFolderOfPostgres(t, process.socketFolder)

	lines := []string{fmt.Sprintf(generalSettingsOfPgBouncer, p.databasesPath(), p.port, process.socketFolder, p.path("passwords.txt"))}
	lines = append(lines, p.settings...)
	if p.extraProcesses > 0 {
		lines = append(lines, "so_reuseport = 1")
	}
	if p.usesAuthQuery {
		lines = append(lines, "auth_user = "+lookupUser, "auth_query = select usename, passwd from pg_shadow where usename = $1")
	}

	settingsPath := filepath.Join(process.socketFolder, "pgbouncer.ini")
	foreign.WriteFile(t, settingsPath, strings.Join(lines, "\n")+"\n", 0o644)
	p.machine.startService(t, process.serviceName, asPostgres(p.program, settingsPath)...)

	// The socket exists a moment before the process listens on it.
	rig.Eventually(t, rig.Patience, func() error {
		connection, err := net.Dial("unix", filepath.Join(process.socketFolder, fmt.Sprintf(".s.PGSQL.%d", p.port)))
		if err != nil {
			return err
		}

		return connection.Close()
	})
	process.console = mustConnect(t, process.consoleAddress()+" user="+consoleUser+" password="+consolePassword)

	return process
}

func (p *pooler) path(name string) string { return filepath.Join(p.machine.path(p.name), name) }

func (p *pooler) databasesPath() string { return p.path("databases.ini") }

func (p *pooler) address() string { return p.machine.address(p.port) }

// route returns the way on which applications write through the pooler.
func (p *pooler) route() route {
	return route{name: p.name, address: p.address(), trustBundle: p.clientsTrustBundle, prepares: p.clientsPrepare}
}

func (p *poolerProcess) consoleAddress() string {
	return fmt.Sprintf("host=%s port=%d dbname=pgbouncer", p.socketFolder, p.pooler.port)
}

// isPaused tries to pause the console itself, because PgBouncer 1.18 cannot show its state. That is always refused, but
// the reason differs.
func (p *poolerProcess) isPaused(t *testing.T) bool {
	t.Helper()

	_, err := p.console.Exec(t.Context(), "PAUSE pgbouncer").ReadAll()
	refusal := fmt.Sprint(err)

	isPaused := strings.Contains(refusal, "already suspended/paused") || strings.Contains(refusal, "already paused")
	if !isPaused && !strings.Contains(refusal, "cannot pause admin db") {
		t.Fatalf("the console of %s answers: %v", p.serviceName, err)
	}

	return isPaused
}

// pid returns the id of the process, as its machine sees it.
func (p *poolerProcess) pid(t *testing.T) string {
	t.Helper()

	return strings.TrimSpace(mustReadFile(t, p.pooler.machine.path(p.serviceName+".pid")))
}

// setting returns a value of SHOW CONFIG.
func (p *poolerProcess) setting(t *testing.T, key string) string {
	t.Helper()

	results, err := p.console.Exec(t.Context(), "SHOW CONFIG").ReadAll()
	if err != nil {
		t.Fatal(err)
	}

	for _, row := range results[0].Rows {
		if string(row[0]) == key {
			return string(row[1])
		}
	}

	t.Fatalf("%s has no setting %s", p.serviceName, key)
	return ""
}

// limitFiles changes the number of files that the process may open. It keeps those that it has.
func (p *poolerProcess) limitFiles(t *testing.T, limit int) {
	t.Helper()

	p.pooler.machine.mustRun(t, asPostgres("prlimit", "--pid", p.pid(t), fmt.Sprintf("--nofile=%d:", limit))...)
}

// exhaustFiles returns once the clients that arrive have left no process of the poolers a file to accept another one.
func exhaustFiles(t *testing.T, poolers []*pooler) {
	t.Helper()
	const fewFiles = 12

	logOf := func(process *poolerProcess) string {
		return mustReadFile(t, process.pooler.machine.path(process.serviceName+".log"))
	}

	earlierLengths := map[*poolerProcess]int{}
	for _, process := range processesOf(poolers) {
		earlierLengths[process] = len(logOf(process))
		process.limitFiles(t, fewFiles)
	}

	for process, earlierLength := range earlierLengths {
		rig.Eventually(t, rig.Patience, func() error {
			if !strings.Contains(logOf(process)[earlierLength:], "accept() failed: Too many open files") {
				return fmt.Errorf("%s still accepts connections", process.serviceName)
			}

			return nil
		})
	}
}

func restoreFileLimits(t *testing.T, poolers []*pooler) {
	t.Helper()
	const limitOfSystemd = 1024

	for _, process := range processesOf(poolers) {
		process.limitFiles(t, limitOfSystemd)
	}
}

func processesOf(poolers []*pooler) []*poolerProcess {
	var processes []*poolerProcess
	for _, each := range poolers {
		processes = append(processes, each.processes...)
	}

	return processes
}

// awaitNonePaused fails the test if a process of the poolers is still paused at a deadline.
func awaitNonePaused(t *testing.T, deadline time.Time, poolers ...*pooler) {
	t.Helper()

	for _, process := range processesOf(poolers) {
		rig.Eventually(t, time.Until(deadline), func() error {
			if process.isPaused(t) {
				return fmt.Errorf("the pooler %s is still paused", process.serviceName)
			}

			return nil
		})
	}
}

func requireNonePaused(t *testing.T, poolers ...*pooler) {
	t.Helper()

	awaitNonePaused(t, time.Now(), poolers...)
}

func requireAllPaused(t *testing.T, poolers ...*pooler) {
	t.Helper()

	for _, process := range processesOf(poolers) {
		if !process.isPaused(t) {
			t.Fatalf("the pooler %s is not paused", process.serviceName)
		}
	}
}
