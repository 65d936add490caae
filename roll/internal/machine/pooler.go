package machine

import (
	"context"
	_ "embed" // for the script
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/kit/shelltext"
)

// These are the parts of the script for poolers.
var (
	//go:embed pooler_console.sh
	poolerConsoleFunctions string
	//go:embed pooler_target.sh
	poolerTargetFunctions string
	//go:embed pooler_guard.sh
	poolerGuardFunctions string
	//go:embed pooler.sh
	poolerActions string
)

// LongestCacheWait is the time for which Pooler.Prepare can wait until a pooler has forgotten the addresses of its target.
const LongestCacheWait = time.Minute

// guardPatience is the time that the guards get to start, and after a hold to find the pool on the new primary.
const guardPatience = 15 * time.Second

// poolerTimeUnit is the unit of the times that the script reads and prints.
const poolerTimeUnit = 10 * time.Millisecond

// HoldState says how far the hold of one process of a pooler is.
type HoldState string

// A hold is "starting" before it is ready, and "pausing" before it is on. It can also have these states.
const (
	// HoldIsReady means that both guards are connected to the console, and wait for the order to pause.
	HoldIsReady HoldState = "ready"
	// HoldIsOn means that all transactions have ended, and that new ones wait.
	HoldIsOn HoldState = "held"
	// HoldFoundBusy means that a transaction has not ended in time, so that the guard has resumed.
	HoldFoundBusy HoldState = "busy"
	// HoldFailed means that somebody else had paused the pooler.
	HoldFailed HoldState = "failed"
	// HoldWasUnanswered means that a command of the guard has failed, so that it has resumed or has never paused.
	HoldWasUnanswered HoldState = "unanswered"
	// HoldWasCancelled means that the guard has resumed on request, or has never paused.
	HoldWasCancelled HoldState = "cancelled"
	// HoldWasRouted means that the guard has resumed because the pooler's target is another primary.
	HoldWasRouted HoldState = "routed"
	// HoldWasLifted means that somebody else had resumed the pooler by then. The guard sends RECONNECT.
	HoldWasLifted HoldState = "lifted"
	// HoldIsOverdue means that the guard has resumed at the limit. It sends RECONNECT once the target is another primary.
	HoldIsOverdue HoldState = "overdue"
	// HoldHasReconnected follows HoldIsOverdue.
	HoldHasReconnected HoldState = "reconnected"
)

// PoolVerdict says where the pooler's own connections lead after a hold. Any other value than these means that it is unknown.
type PoolVerdict string

const (
	// PoolHasFollowed means that all of them lead to the new primary.
	PoolHasFollowed PoolVerdict = "followed"
	// PoolWasRenewed means the same, after the guard has had to replace some.
	PoolWasRenewed PoolVerdict = "renewed"
	// PoolIsAstray means that some lead to another server. The guard goes on replacing them.
	PoolIsAstray PoolVerdict = "astray"
)

// HoldTerms tell the guards of a pooler what to wait for, and for how long.
type HoldTerms struct {
	// Database is the pooler's name for the database whose target must follow the primary. User logs in to that target.
	Database, User string
	// FormerPrimary is the result of StartTimeExpression on the primary that steps down.
	FormerPrimary string
	// DrainLimit limits the wait for the running transactions, and Limit the whole hold.
	DrainLimit, Limit time.Duration
}

// StartTimeExpression is the SQL by which a guard tells one primary from another.
const StartTimeExpression = "extract(epoch from pg_postmaster_start_time())::text"

// PoolerProcess describes one process of a PgBouncer. Each method of Pooler says which fields it fills.
type PoolerProcess struct {
	// SystemUser runs the process, Socket is the path of its Unix socket, and PID is its id. These are always set.
	SystemUser, Socket, PID string
	// Failure says why a query has failed. What the script would have found out afterwards is unknown.
	Failure string

	IsPaused bool
	// IsGuarded is set if a guard is alive that will resume the process.
	IsGuarded bool

	// These fields have the results of PgBouncer's SHOW commands.
	Config, Databases, Pools, Servers, DNSHosts []Row
	// OwnTimeouts has a row with the columns kind, name and query_wait_timeout for each database or user that sets one.
	OwnTimeouts []Row
	// FileLimit is the number of files that the process may open, or 0 if that is unknown.
	FileLimit int
	// Target has a line for each of some logins at the target of the database: a result of StartTimeExpression, the word
	// "replica", or an error.
	Target []string

	Hold  HoldState
	Times HoldTimes
	// WasSignalled is set if the guard has had to resume by a signal, to which PgBouncer gives no answer.
	WasSignalled bool
	Pool         PoolVerdict
}

// HoldTimes has the moments of a hold, as times since the boot of the pooler's machine. One that has not come is 0.
type HoldTimes struct {
	// Began precedes PAUSE, and Drained is the end of the last transaction.
	Began, Drained time.Duration
	// LastAstray is the time of the guard's last look at the target before it has found a new primary.
	LastAstray time.Duration
	Resumed    time.Duration
	// Reported is the moment at which the machine has sent this answer.
	Reported time.Duration
}

// HeldFor returns the length of a hold that has ended, and otherwise 0.
func (t HoldTimes) HeldFor() time.Duration { return max(0, t.Resumed-t.Began) }

// Row is a row of a table, by the names of its columns.
type Row map[string]string

// ResumeCommand returns the command that frees the clients of the process, for its own machine.
func (p *PoolerProcess) ResumeCommand() []string {
	folder, port, _ := strings.Cut(p.Socket, "/.s.PGSQL.")
	return []string{"sudo", "-u", p.SystemUser, "psql", "-h", folder, "-p", port, "-U", "pgbouncer", "pgbouncer", "-c", "RESUME"}
}

// SignalCommand is like ResumeCommand, for a process whose console does not answer. It is harmless if that is not paused.
func (p *PoolerProcess) SignalCommand() []string {
	return []string{"sudo", "kill", "-USR2", p.PID}
}

// Pooler is the PgBouncer that listens on one port of a machine.
type Pooler struct {
	machine Machine
	port    string
}

// Pooler returns the machine's PgBouncer. The input of the machine's Shell must be the password of HoldTerms.User.
func (m Machine) Pooler(port string) Pooler { return Pooler{machine: m, port: port} }

// State fills IsPaused and IsGuarded.
func (p Pooler) State(ctx context.Context) ([]PoolerProcess, error) {
	return p.run(ctx, "state", HoldTerms{}, 0)
}

// Look is like State, and also fills the tables, FileLimit and Target.
func (p Pooler) Look(ctx context.Context, terms HoldTerms) ([]PoolerProcess, error) {
	return p.run(ctx, "look", terms, 0)
}

// Prepare starts the guards, and waits until they are ready or have given up. It fills Hold, and holds no client. If the
// target is a name, the guards lower dns_max_ttl until they end, and are ready once the cached addresses have expired.
func (p Pooler) Prepare(ctx context.Context, terms HoldTerms) ([]PoolerProcess, error) {
	return p.run(ctx, "prepare", terms, LongestCacheWait+guardPatience)
}

// Hold follows Prepare, and waits until the guards have paused the pooler or have given up. It fills Hold and Times,
// and for HoldFoundBusy also Servers. After an error, the pooler may be paused until the limit.
func (p Pooler) Hold(ctx context.Context, terms HoldTerms) ([]PoolerProcess, error) {
	return p.run(ctx, "hold", terms, terms.Limit/2)
}

// AwaitEnd waits until the guards have resumed the pooler and have found its pool on the new primary. It replaces them if
// they were killed. It fills Hold, Times, WasSignalled and Pool.
func (p Pooler) AwaitEnd(ctx context.Context, terms HoldTerms) ([]PoolerProcess, error) {
	return p.run(ctx, "await", terms, terms.Limit+guardPatience)
}

// Cancel is like AwaitEnd, and first tells the guards to resume at once.
func (p Pooler) Cancel(ctx context.Context, terms HoldTerms) ([]PoolerProcess, error) {
	return p.run(ctx, "cancel", terms, terms.Limit+guardPatience)
}

// run lets the script wait for the guards for the time patience.
func (p Pooler) run(ctx context.Context, action string, terms HoldTerms, patience time.Duration) ([]PoolerProcess, error) {
	inUnits := func(length time.Duration) string { return strconv.FormatInt(int64(length/poolerTimeUnit), 10) }

	// The script gets its own text, which it passes on to the guards.
	script := poolerConsoleFunctions + poolerTargetFunctions + poolerGuardFunctions + poolerActions
	arguments := []string{
		script, action, p.port, terms.Database, terms.User, terms.FormerPrimary,
		inUnits(terms.DrainLimit), inUnits(terms.Limit), inUnits(patience),
	}
	_, output, err := p.machine.askScriptWithin(ctx, quickScriptLimit+max(terms.Limit, patience), `eval "$1"`, arguments...)
	if err != nil {
		return nil, err
	}

	processes := parsePoolerProcesses(output)
	if len(processes) == 0 {
		return nil, errors.New("its machine has given an answer that tidal cannot read: " + shelltext.LastLine(output))
	}
	return processes, nil
}

// parsePoolerProcesses reads the output of the script. It consists of sections, each of which begins with a line such
// as "== pools". The section "process" begins the next process.
func parsePoolerProcesses(output string) []PoolerProcess {
	var processes []PoolerProcess
	for _, section := range strings.Split("\n"+output, "\n== ")[1:] {
		lines := strings.Split(section, "\n")
		name := lines[0]
		lines = slices.DeleteFunc(lines[1:], func(line string) bool { return line == "" })

		if name == "process" && len(lines) == 3 {
			processes = append(processes, PoolerProcess{SystemUser: lines[0], Socket: lines[1], PID: lines[2]})
		} else if len(processes) > 0 && len(lines) > 0 {
			processes[len(processes)-1].readSection(name, lines)
		}
	}
	return processes
}

func (p *PoolerProcess) readSection(name string, lines []string) {
	switch name {
	case "paused":
		p.IsPaused = true
	case "guarded":
		p.IsGuarded = true
	case "config":
		p.Config = parseTable(lines)
	case "databases":
		p.Databases = parseTable(lines)
	case "pools":
		p.Pools = parseTable(lines)
	case "servers":
		p.Servers = parseTable(lines)
	case "dns_hosts":
		p.DNSHosts = parseTable(lines)
	case "own_timeouts":
		p.OwnTimeouts = parseTable(lines)
	case "file_limit":
		p.FileLimit, _ = strconv.Atoi(lines[0]) // 0 stands for an unknown limit.
	case "failure":
		p.Failure = strings.Join(strings.Fields(strings.Join(lines, " ")), " ")
	case "signalled":
		p.WasSignalled = true
	case "pool":
		p.Pool = PoolVerdict(lines[0])
	case "target":
		p.Target = lines
	case "state":
		p.Hold = HoldState(lines[0])
	case "began":
		p.Times.Began = parseMoment(lines[0])
	case "drained":
		p.Times.Drained = parseMoment(lines[0])
	case "astray":
		p.Times.LastAstray = parseMoment(lines[0])
	case "resumed":
		p.Times.Resumed = parseMoment(lines[0])
	case "reported":
		p.Times.Reported = parseMoment(lines[0])
	}
}

func parseMoment(text string) time.Duration {
	units, _ := strconv.ParseInt(text, 10, 64) // The times are only reported, and decide nothing.
	return time.Duration(units) * poolerTimeUnit
}

// parseTable reads a line of headings and a line for each row, with tabs between the columns.
func parseTable(lines []string) []Row {
	headings := strings.Split(lines[0], "\t")

	var rows []Row
	for _, line := range lines[1:] {
		row := Row{}
		for i, cell := range strings.SplitN(line, "\t", len(headings)) {
			row[headings[i]] = cell
		}
		rows = append(rows, row)
	}
	return rows
}
