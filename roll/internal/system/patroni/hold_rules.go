package patroni

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/kit/plural"
	"tidal/node/kit/shelltext"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// This file decides whether a hold can work.

const withoutHoldHint = ", or take the value poolers out of the recipe, and accept that queries fail during the switchover"

// consoleDatabase is the name under which PgBouncer lists its own console.
const consoleDatabase = "pgbouncer"

// CheckHold implements system.Holder.
func (c *cluster) CheckHold(ctx context.Context, leader string) ([]string, error) {
	server := databaseServerOf(c.recipe.Node(leader))
	terms, err := c.holdTerms(ctx, server)
	if err != nil {
		return nil, err
	}

	earlierSessions := selectValue[[]session](ctx, c.queries, server, sessionsQuery)
	answers, err := c.judgePoolers(ctx, terms)
	if err != nil {
		return nil, err
	}
	laterSessions := selectValue[[]session](ctx, c.queries, server, sessionsQuery)
	if err = cmp.Or(earlierSessions.Err, laterSessions.Err); err != nil {
		return nil, system.Unknownf("the leader does not list its sessions: %v", err)
	}

	// The pooler opens and closes connections all the time, so only a session that has lasted can be missing from its list.
	lasting := slices.DeleteFunc(laterSessions.Value, func(later session) bool { return !slices.Contains(earlierSessions.Value, later) })
	warnings := warnOfBypassingSessions(lasting, answers)
	for _, answer := range answers {
		for i := range answer.processes {
			p := pooler{answer.address, &answer.processes[i], terms}
			warnings = slices.Concat(warnings, p.warnings(), p.warnOfFixedTarget(c.recipe.Nodes))
		}
	}

	if oldest := c.longTransaction(ctx, server, terms); oldest.Value != "" {
		warnings = append(warnings, "the switchover waits for long transactions, and the roll pauses if they do not end. Now there is "+oldest.Value)
	}
	return slices.Compact(slices.Sorted(slices.Values(warnings))), nil
}

// judgePoolers looks at all poolers, and returns the first reason why one of them cannot hold its clients.
func (c *cluster) judgePoolers(ctx context.Context, terms machine.HoldTerms) ([]poolerAnswer, error) {
	answers := c.askPoolers(func(asked system.Pooler) ([]machine.PoolerProcess, error) { return asked.Look(ctx, terms) })

	for _, answer := range answers {
		if answer.err != nil {
			return nil, system.Refuse(fmt.Sprintf("tidal cannot control the pooler %s: %v", answer.address, answer.err),
				"check the host and the port in the value poolers. That machine needs psql, a login by ssh without a prompt, "+
					"and sudo without a password; mend that"+withoutHoldHint)
		}

		for i := range answer.processes {
			p := pooler{answer.address, &answer.processes[i], terms}
			if err := p.check(c.recipe.Nodes[0].Values["pg_port"]); err != nil {
				return nil, err
			}
		}
	}
	return answers, nil
}

// pooler is one process of a pooler, with the result of a look at it.
type pooler struct {
	address systems.Address
	process *machine.PoolerProcess
	terms   machine.HoldTerms
}

func (p pooler) setting(key string) string {
	for _, row := range p.process.Config {
		if row["key"] == key {
			return row["value"]
		}
	}
	return ""
}

// database returns the row of the applications' database, or nil.
func (p pooler) database() machine.Row {
	for _, row := range p.process.Databases {
		if row["name"] == p.terms.Database {
			return row
		}
	}
	return nil
}

func targetOf(database machine.Row) string {
	return net.JoinHostPort(cmp.Or(database["host"], "localhost"), database["port"])
}

func number(text string) float64 {
	value, _ := strconv.ParseFloat(text, 64) // A column that this release of PgBouncer lacks counts as 0.
	return value
}

// check returns the first reason why the process cannot hold its clients.
func (p pooler) check(postgresPort string) error {
	return cmp.Or(
		p.checkAnswered(), p.checkServes(), p.checkPoolModes(), p.checkNoReplication(),
		p.checkTimeouts(), p.checkTarget(postgresPort), p.checkCache(), p.checkFileLimit(),
	)
}

// checkAnswered requires everything on which the other rules rely, so that they take no missing value for a harmless one.
func (p pooler) checkAnswered() error {
	if p.process.Failure != "" {
		return system.Unknownf("the pooler %s does not answer: %s", p.address, p.process.Failure)
	}
	if p.process.FileLimit <= 0 {
		return system.Unknownf("the machine of the pooler %s does not tell how many files that may open", p.address)
	}

	for _, key := range append(timeoutsOfWaitingClients(), "max_client_conn", "dns_max_ttl") {
		if _, err := strconv.ParseFloat(p.setting(key), 64); err != nil {
			return system.Unknownf("the pooler %s shows %q for its setting %s, which is no number", p.address, p.setting(key), key)
		}
	}
	return nil
}

func (p pooler) checkServes() error {
	if p.process.IsPaused {
		return system.Refuse(fmt.Sprintf("the pooler %s is paused already", p.address), adviceForPausedPooler(p.address, p.process))
	}
	if p.database() == nil {
		return system.Refuse(fmt.Sprintf("the pooler %s has no database %s", p.address, p.terms.Database),
			"set the value client_database to the name that the applications use")
	}
	return nil
}

// checkPoolModes refuses session pooling, in which a client keeps its server until it leaves, so that PAUSE never ends.
func (p pooler) checkPoolModes() error {
	refuse := func(database string) error {
		return system.Refuse(fmt.Sprintf("the pooler %s uses session pooling for the database %s, so it cannot hold its clients", p.address, database),
			"if the applications allow it, set pool_mode = transaction, also for that database and its users"+withoutHoldHint)
	}

	checkMode := func(database, mode string) error {
		switch mode {
		case "transaction", "statement":
			return nil
		case "session":
			return refuse(database)
		}
		return system.Unknownf("the pooler %s has the pool_mode %q for the database %s, which tidal does not know", p.address, mode, database)
	}

	modeOfApplications := cmp.Or(p.database()["pool_mode"], p.setting("pool_mode"))
	for _, pool := range p.process.Pools {
		// A user can have a mode of its own.
		if pool["database"] == p.terms.Database && pool["user"] == p.terms.User {
			modeOfApplications = pool["pool_mode"]
		}
		if pool["database"] == consoleDatabase || pool["sv_active"] == "0" {
			continue
		}
		if err := checkMode(pool["database"], pool["pool_mode"]); err != nil {
			return err
		}
	}
	return checkMode(p.terms.Database, modeOfApplications)
}

// checkNoReplication refuses connections for replication, which PgBouncer passes on since 1.23. They keep their server in
// every mode.
func (p pooler) checkNoReplication() error {
	for _, server := range p.process.Servers {
		switch kind := server["replication"]; kind {
		case "", "none":
		case "logical", "physical":
			return system.Refuse(fmt.Sprintf("the pooler %s passes on %s replication, which never ends, so it cannot hold its clients: %s",
				p.address, kind, describeServer(server)), "let that consumer connect past the pooler"+withoutHoldHint)
		default:
			return system.Unknownf("the pooler %s has a connection with the replication %q, which tidal does not know", p.address, kind)
		}
	}
	return nil
}

func describeServer(server machine.Row) string {
	description := fmt.Sprintf("process %s of user %s in database %s", server["remote_pid"], server["user"], server["database"])
	if name := server["application_name"]; name != "" {
		description += " (" + name + ")"
	}
	return description
}

func timeoutsOfWaitingClients() []string {
	return []string{"query_wait_timeout", "query_timeout", "client_login_timeout"}
}

func seconds(text string) time.Duration { return time.Duration(number(text) * float64(time.Second)) }

// checkTimeouts refuses the settings with which PgBouncer drops a client that waits.
func (p pooler) checkTimeouts() error {
	check := func(key, value, owner string) error {
		timeout := seconds(value)
		if timeout <= 0 || timeout > p.terms.Limit {
			return nil
		}
		return system.Refuse(fmt.Sprintf("the pooler %s has a %s of %s%s, so it would drop clients during a hold of up to %s",
			p.address, key, timeout, owner, p.terms.Limit), "raise that setting, or lower the value "+valueHoldLimit)
	}

	for _, key := range timeoutsOfWaitingClients() {
		if err := check(key, p.setting(key), ""); err != nil {
			return err
		}
	}
	for _, own := range p.process.OwnTimeouts {
		if err := check("query_wait_timeout", own["query_wait_timeout"], " for the "+own["kind"]+" "+own["name"]); err != nil {
			return err
		}
	}
	return nil
}

// checkCache requires that the addresses which the pooler has cached for its target expire while the guards wait for that.
func (p pooler) checkCache() error {
	for _, cached := range p.process.DNSHosts {
		lifetime := max(seconds(cached["ttl"]), seconds(p.setting("dns_max_ttl")))
		if cached["hostname"] == p.database()["host"] && lifetime > machine.LongestCacheWait {
			return system.Refuse(fmt.Sprintf("the pooler %s keeps the address of %s for %s, so it might not follow the primary", p.address, cached["hostname"], lifetime),
				fmt.Sprintf("lower dns_max_ttl to %.0f or less, and wait until SHOW DNS_HOSTS has no higher ttl", machine.LongestCacheWait.Seconds()))
		}
	}
	return nil
}

// checkFileLimit requires that the clients which pile up during a hold leave each pool a file for a connection to the
// server. Otherwise even a resumed pooler serves nobody.
func (p pooler) checkFileLimit() error {
	// These are for the log, the listeners, the event loop, the resolver and the guards.
	const filesOfProcess = 16

	capacity := int(number(p.setting("max_client_conn")))
	needed := capacity + len(p.process.Pools) + filesOfProcess
	if needed <= p.process.FileLimit {
		return nil
	}

	// The advice leaves room for full pools too.
	advised := strconv.Itoa(2 * needed)
	raise := commandOn(p.address, []string{"sudo", "prlimit", "--pid", p.process.PID, "--nofile=" + advised})
	return system.Refuse(fmt.Sprintf("the pooler %s has a max_client_conn of %d, but may open only %d files, which a hold could use up",
		p.address, capacity, p.process.FileLimit),
		"lower max_client_conn, or raise the limit without a restart by `"+raise+"`, and set LimitNOFILE="+advised+" in its unit")
}

// checkTarget requires that the pooler's connections lead to the leader now, and can lead to its successor later.
func (p pooler) checkTarget(postgresPort string) error {
	database := p.database()
	host := database["host"]
	subject := fmt.Sprintf("the target %s of the pooler %s", targetOf(database), p.address)

	isSocket := host == "" || strings.HasPrefix(host, "/") || strings.HasPrefix(host, "@")
	isLoopback := host == "localhost" || net.ParseIP(host).IsLoopback()
	isOnSameMachine := isSocket || isLoopback
	const layoutHint = "put the pooler in front of whatever finds the primary, such as HAProxy" + withoutHoldHint

	switch at := slices.IndexFunc(p.process.Target, func(answer string) bool { return answer != p.terms.FormerPrimary }); {
	case isOnSameMachine && database["port"] == postgresPort:
		return system.Refuse(subject+" is the PostgreSQL of its own machine, so it cannot follow the primary", layoutHint)
	case strings.Contains(host, ","):
		return system.Refuse(subject+" is a list of hosts, among which PgBouncer does not look for the primary", layoutHint)
	case len(p.process.Target) == 0:
		return system.Refuse(subject+" does not answer", "find out why the pooler's machine cannot reach the primary")
	case at < 0:
		return nil
	case p.process.Target[at] == "replica" || number(p.process.Target[at]) > 0:
		return system.Refuse(subject+" leads to another server than this cluster's primary",
			"set the value client_database to a database to which the applications write, and name only the poolers of this cluster")
	default:
		return system.Refuse(fmt.Sprintf("%s refuses the login by which a hold finds the new primary: %s", subject, p.process.Target[at]), clientLoginHint)
	}
}

func (p pooler) warnings() []string {
	var warnings []string

	var otherDatabases []string
	for _, database := range p.process.Databases {
		if database["name"] != consoleDatabase && targetOf(database) != targetOf(p.database()) {
			otherDatabases = append(otherDatabases, database["name"])
		}
	}
	if len(otherDatabases) > 0 {
		warnings = append(warnings, fmt.Sprintf("the pooler %s also holds the clients of %s, whose target is another one and is not awaited",
			p.address, strings.Join(otherDatabases, ", ")))
	}

	clients := 0
	for _, pool := range p.process.Pools {
		clients += int(number(pool["cl_active"]) + number(pool["cl_waiting"]))
	}
	capacity := int(number(p.setting("max_client_conn")))
	if 2*clients+system.RouteConnections > capacity {
		warnings = append(warnings, fmt.Sprintf("the pooler %s has %s and a max_client_conn of %d, so it may refuse those that arrive during the hold",
			p.address, plural.Count(clients, "client"), capacity))
	}
	return warnings
}

// warnOfFixedTarget warns of a target that is a node's own PostgreSQL. tidal cannot see whether a callback rewrites it.
func (p pooler) warnOfFixedTarget(nodes []system.Node) []string {
	database := p.database()

	for _, n := range nodes {
		if strings.EqualFold(n.Values["host"], database["host"]) && n.Values["pg_port"] == database["port"] {
			return []string{fmt.Sprintf("the target %s of the pooler %s is node %s itself, so the hold works only if a callback rewrites it",
				targetOf(database), p.address, n.ID)}
		}
	}

	return nil
}

// session is a connection of a client to the leader.
type session struct {
	Process int    `json:"pid"`
	User    string `json:"usename"`
}

// sessionsQuery leaves out replication, Patroni and tidal. Any user may run it, but sees the types of others' processes
// only with pg_read_all_stats.
const sessionsQuery = `select coalesce(json_agg(sessions), '[]') from (select pid, usename from pg_stat_activity
	where datname is not null and usename is not null and coalesce(backend_type, 'client backend') = 'client backend'
		and pid not in (select pid from pg_stat_replication) and application_name !~ '^(tidal$|Patroni)') as sessions`

func warnOfBypassingSessions(sessions []session, answers []poolerAnswer) []string {
	isPooled := map[string]bool{}
	for _, answer := range answers {
		for i := range answer.processes {
			for _, server := range answer.processes[i].Servers {
				isPooled[server["remote_pid"]] = true
			}
		}
	}

	var users []string
	for _, each := range sessions {
		if !isPooled[strconv.Itoa(each.Process)] {
			users = append(users, each.User)
		}
	}
	if len(users) == 0 {
		return nil
	}

	count := plural.Count(len(users), "connection")
	users = slices.Compact(slices.Sorted(slices.Values(users)))
	return []string{fmt.Sprintf("the switchover cuts %s of %s, because no pooler of the recipe is in between", count, strings.Join(users, ", "))}
}

// PausedPoolers implements system.Holder.
func (c *cluster) PausedPoolers(ctx context.Context) []system.PausedPooler {
	var paused []system.PausedPooler
	for _, answer := range c.askPoolers(func(asked system.Pooler) ([]machine.PoolerProcess, error) { return asked.State(ctx) }) {
		if answer.err != nil {
			text := fmt.Sprintf("it is unknown whether the pooler %s holds its clients: %v", answer.address, answer.err)
			paused = append(paused, system.PausedPooler{Text: text})
		}

		for i := range answer.processes {
			switch process := &answer.processes[i]; {
			case process.IsPaused:
				text := fmt.Sprintf("the pooler %s is paused, so its clients wait; %s", answer.address, adviceForPausedPooler(answer.address, process))
				paused = append(paused, system.PausedPooler{Text: text, IsOutage: !process.IsGuarded, IsGuarded: process.IsGuarded})
			case process.Failure != "":
				text := fmt.Sprintf("it is unknown whether the pooler %s holds its clients: %s; if it does, `%s` frees them",
					answer.address, process.Failure, commandOn(answer.address, process.SignalCommand()))
				paused = append(paused, system.PausedPooler{Text: text})
			}
		}
	}
	return paused
}

func adviceForPausedPooler(address systems.Address, process *machine.PoolerProcess) string {
	command := commandOn(address, process.ResumeCommand())
	if process.IsGuarded {
		return "a hold is running and ends by itself, and otherwise `" + command + "` frees them"
	}
	return "`" + command + "` frees its clients"
}

// commandOn returns the line with which the operator runs a command on the machine of a pooler.
func commandOn(address systems.Address, words []string) string {
	// ssh joins its arguments, and the remote shell parses them again.
	command := []string{"ssh", address.Host}
	for _, word := range words {
		command = append(command, shelltext.Join([]string{word}))
	}
	return shelltext.Join(command)
}
