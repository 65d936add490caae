package machine_test

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/roll/internal/machine"
)

type poolerAction func(context.Context, machine.HoldTerms) ([]machine.PoolerProcess, error)

func (p *standInPooler) run(action poolerAction) machine.PoolerProcess {
	p.t.Helper()
	processes, err := action(p.t.Context(), p.terms)
	if err != nil || len(processes) != 1 {
		p.t.Fatalf("the processes are %+v: %v\n%s", processes, err, p.read("output"))
	}
	return processes[0]
}

func (p *standInPooler) require(action poolerAction, wanted machine.HoldState) machine.PoolerProcess {
	p.t.Helper()
	process := p.run(action)
	if process.Hold != wanted {
		p.t.Fatalf("the hold is %+v, want %s", process, wanted)
	}
	return process
}

func (p *standInPooler) requirePaused(wanted bool) {
	p.t.Helper()
	if p.has("paused") != wanted {
		p.t.Fatalf("the pooler is paused: %t, after the commands\n%s", !wanted, p.read("commands"))
	}
}

func (p *standInPooler) beginHold() {
	p.t.Helper()
	p.require(p.Prepare, machine.HoldIsReady)
	p.requirePaused(false)
	p.require(p.Hold, machine.HoldIsOn)
	p.requirePaused(true)
}

// requireStillHeld lets the guard look at the target some more times.
func (p *standInPooler) requireStillHeld() {
	p.t.Helper()
	wanted := p.count("SHOW DATABASES") + 3
	awaitCondition(p.t, func() bool { return p.count("SHOW DATABASES") >= wanted || !p.has("paused") })
	p.requirePaused(true)
}

func TestGuardResumesOnlyIfEachLoginReachesANewPrimary(t *testing.T) {
	p := newStandInPooler(t)
	p.beginHold()

	threeGood := strings.Repeat(newPrimary+" ", 3)
	for _, answers := range []string{formerPrimary, replica, "down", "nonsense", threeGood + formerPrimary, threeGood + "down"} {
		p.set("server.", answers)
		p.requireStillHeld()
	}

	// The guard must not go by the target that it knew earlier.
	p.set("refusal.DATABASES", "no memory")
	p.requireStillHeld()
	p.set("server.", newPrimary)
	p.requireStillHeld()

	p.setClock(3 * time.Second)
	p.remove("refusal.DATABASES")
	ended := p.require(p.AwaitEnd, machine.HoldWasRouted)

	p.requirePaused(false)
	if ended.WasSignalled || ended.Times.HeldFor() != 3*time.Second || ended.Pool != machine.PoolHasFollowed || p.count("RECONNECT") > 0 {
		t.Errorf("the hold has ended with %+v", ended)
	}
	if p.read("dns_max_ttl") != "15" || p.count("SHOW DNS_HOSTS") > 0 {
		t.Error("the guard has dealt with the cache, although the target is no name")
	}
}

func TestGuardDoesNotWaitForALoginThatHangs(t *testing.T) {
	p := newStandInPooler(t)
	p.beginHold()

	p.set("server.", "hang")
	awaitCondition(t, func() bool { return p.read("hanging") != "" })
	p.set("server.", newPrimary)

	p.awaitFile(p.fileOfHold("state"), "routed")
	if !isAlive(strings.Fields(p.read("hanging"))[0]) {
		t.Error("the guard has waited for a login that hung")
	}
	p.remove("hanging")
}

func TestGuardNotesEachMomentOfItsHold(t *testing.T) {
	p := newStandInPooler(t)
	p.setServers("app active 10.0.0.9 0")
	p.require(p.Prepare, machine.HoldIsReady)
	p.set(p.fileOfHold("order"), "")
	p.awaitRounds("SHOW SERVERS")

	p.setClock(time.Second)
	p.awaitRounds("SHOW SERVERS")
	p.setServers()
	p.awaitFile(p.fileOfHold("state"), "held")

	p.setClock(3 * time.Second)
	p.requireStillHeld()
	p.set("server.", newPrimary)
	p.awaitFile(p.fileOfHold("state"), "routed")
	p.setClock(4 * time.Second)

	const start = 1000 * time.Second
	wanted := machine.HoldTimes{
		Began: start, Drained: start + time.Second, LastAstray: start + 3*time.Second, Resumed: start + 3*time.Second, Reported: start + 4*time.Second,
	}
	if ended := p.require(p.AwaitEnd, machine.HoldWasRouted); ended.Times != wanted {
		t.Errorf("the times are %+v, want %+v", ended.Times, wanted)
	}
}

func TestDebiansOwnPsqlIsPreferredToItsWrapper(t *testing.T) {
	p := newStandInPooler(t)
	p.set("postgresql/15/bin/psql", p.read("psql"))
	for _, slowOrOld := range []string{"psql", "postgresql/9.6/bin/psql", "postgresql/10/bin/psql"} {
		p.set(slowOrOld, "#!/bin/sh\nexit 2")
	}

	if process := p.run(p.Look); process.Failure != "" {
		t.Errorf("the look has failed: %s", process.Failure)
	}
}

func TestEachGuardResumesWithoutANewConnection(t *testing.T) {
	t.Parallel()

	for name, killsFirst := range map[string]bool{"first": false, "spare": true} {
		t.Run(name, func(t *testing.T) {
			p := newStandInPooler(t)
			p.beginHold()

			p.set("full", "")
			if killsFirst {
				p.kill(p.read(p.fileOfHold("guard.pid")))
			}
			p.set("server.", newPrimary)

			p.awaitFile(p.fileOfHold("state"), "routed")
			p.requirePaused(false)
			if p.count("SIGUSR2") > 0 {
				t.Error("the guard has sent a signal")
			}
		})
	}
}

func TestGuardWithoutAConsoleResumesByASignalAtTheLimit(t *testing.T) {
	p := newStandInPooler(t)
	p.beginHold()

	p.set("full", "")
	p.kill(strings.Fields(p.read("sessions"))...)
	p.setClock(p.terms.Limit)

	if ended := p.require(p.AwaitEnd, machine.HoldIsOverdue); !ended.WasSignalled {
		t.Errorf("the hold has ended with %+v", ended)
	}
	awaitCondition(t, func() bool { return !p.has("paused") })

	p.set("server.", newPrimary)
	p.remove("full")
	p.awaitFile(p.fileOfHold("state"), "reconnected")
}

func TestSpareResumesForAFrozenGuardWhichLeavesTheNextHoldAlone(t *testing.T) {
	p := newStandInPooler(t)
	p.beginHold()

	first := p.read(p.fileOfHold("guard.pid"))
	p.mustSignal(first, syscall.SIGSTOP)
	defer func() { _ = signal(first, syscall.SIGCONT) }() // Usually it has ended by then.
	p.setClock(p.terms.Limit + time.Second)

	p.awaitFile(p.fileOfHold("state"), "overdue")
	p.requirePaused(false)

	p.beginHold()
	p.mustSignal(first, syscall.SIGCONT)
	awaitCondition(t, func() bool { return !isAlive(first) })
	p.requirePaused(true)
}

func TestRollReplacesGuardsThatWereKilled(t *testing.T) {
	p := newStandInPooler(t)
	p.beginHold()

	p.kill(p.read(p.fileOfHold("spare.pid")), p.read(p.fileOfHold("guard.pid")))
	p.set("server.", newPrimary)

	p.require(p.AwaitEnd, machine.HoldWasRouted)
	p.requirePaused(false)
}

func TestOverdueGuardRepeatsAReconnectThatFails(t *testing.T) {
	p := newStandInPooler(t)
	p.beginHold()

	p.setClock(p.terms.Limit)
	p.require(p.AwaitEnd, machine.HoldIsOverdue)
	p.requirePaused(false)

	p.set("refusal.RECONNECT", "no memory")
	p.set("server.", newPrimary)
	awaitCondition(t, func() bool { return p.count("RECONNECT") > 1 })
	if state := p.read(p.fileOfHold("state")); state != "overdue" {
		t.Errorf("without a RECONNECT, the state is %s", state)
	}

	p.remove("refusal.RECONNECT")
	p.awaitFile(p.fileOfHold("state"), "reconnected")
}

func TestGuardReconnectsAPoolerThatSomebodyElseHasResumed(t *testing.T) {
	p := newStandInPooler(t)
	p.beginHold()

	p.remove("paused")
	p.set("server.", newPrimary)

	if ended := p.require(p.AwaitEnd, machine.HoldWasLifted); ended.WasSignalled || p.count("RECONNECT") != 1 {
		t.Errorf("the hold has ended with %+v, and %d RECONNECT", ended, p.count("RECONNECT"))
	}
}

func TestGuardLiftsNoPauseOfSomebodyElse(t *testing.T) {
	t.Parallel()

	for refusal, wanted := range map[string]machine.HoldState{
		"already suspended/paused": machine.HoldFailed,
		"already paused":           machine.HoldFailed,
		"a text of a new release":  machine.HoldWasUnanswered,
	} {
		t.Run(refusal, func(t *testing.T) {
			p := newStandInPooler(t)
			p.require(p.Prepare, machine.HoldIsReady)
			p.set("paused", "")
			p.set("refusal.PAUSE", refusal)

			p.require(p.Hold, wanted)
			p.awaitFile(p.fileOfHold("finished"), "")
			p.requirePaused(true)
		})
	}
}

func TestHoldIsOnOnlyIfThePoolerShowsThatItHasDrained(t *testing.T) {
	t.Parallel()

	for name, c := range map[string]struct{ file, content, failure string }{
		"the query fails":   {"refusal.SERVERS", "no memory", "SHOW SERVERS has failed: ERROR: no memory"},
		"a column is gone":  {"table.SERVERS", table("database status", "app idle"), "lacks the column state"},
		"a state is new":    {"table.SERVERS", table("database state", "app pipelining"), "the state pipelining"},
		"no file for PAUSE": {"full", "", "PAUSE has failed: psql: error: timeout expired"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newStandInPooler(t)
			p.require(p.Prepare, machine.HoldIsReady)
			p.set(c.file, c.content)

			if process := p.require(p.Hold, machine.HoldWasUnanswered); !strings.Contains(process.Failure, c.failure) {
				t.Errorf("the failure is %q, want %q", process.Failure, c.failure)
			}
			p.requirePaused(false)
		})
	}
}

func TestGuardResumesIfATransactionDoesNotEnd(t *testing.T) {
	p := newStandInPooler(t)
	p.setServers("app active 10.0.0.9 0")
	p.require(p.Prepare, machine.HoldIsReady)

	p.set(p.fileOfHold("order"), "")
	p.awaitRounds("SHOW SERVERS")
	p.requirePaused(true)
	p.setClock(p.terms.DrainLimit)

	if process := p.require(p.AwaitEnd, machine.HoldFoundBusy); len(process.Servers) != 1 {
		t.Errorf("the busy servers are %v", process.Servers)
	}
	p.requirePaused(false)
}

func TestGuardNeverPausesWithoutItsSpareOrItsOrder(t *testing.T) {
	t.Parallel()

	for name, disturb := range map[string]func(*standInPooler){
		"the spare is gone": func(p *standInPooler) {
			p.set(p.fileOfHold("spare.pid"), "99999999")
			p.run(p.Hold)
		},
		"the first is killed": func(p *standInPooler) { p.kill(p.read(p.fileOfHold("guard.pid"))) },
		"the roll has died":   func(p *standInPooler) { p.setClock(3 * time.Minute) },
		"the roll cancels":    func(p *standInPooler) { p.run(p.Cancel) },
	} {
		t.Run(name, func(t *testing.T) {
			p := newStandInPooler(t)
			p.setTarget("primary.example")
			p.require(p.Prepare, machine.HoldIsReady)
			disturb(p)

			p.awaitFile(p.fileOfHold("finished"), "")
			if state := p.read(p.fileOfHold("state")); state != "cancelled" || p.count("PAUSE") > 0 || p.read("dns_max_ttl") != "15" {
				t.Errorf("the state is %s after the commands\n%s", state, p.read("commands"))
			}
		})
	}
}

func TestGuardsAreNotReadyIfTheirQueriesFail(t *testing.T) {
	t.Parallel()

	for _, file := range []string{"full", "refusal.CONFIG", "refusal.DNS_HOSTS", "refusal.DNS_MAX_TTL", "refusal.VERSION"} {
		t.Run(file, func(t *testing.T) {
			p := newStandInPooler(t)
			p.setTarget("primary.example")
			p.set(file, "no memory")

			if process := p.require(p.Prepare, machine.HoldWasUnanswered); process.Failure == "" {
				t.Error("the guard names no failure")
			}
			p.awaitFile(p.fileOfHold("finished"), "")
		})
	}
}

func TestRollOfAnotherClusterLeavesAHoldAlone(t *testing.T) {
	p := newStandInPooler(t)
	p.beginHold()

	ownTerms := p.terms
	p.terms.FormerPrimary = "300.5"
	if _, err := p.Prepare(t.Context(), p.terms); err == nil {
		t.Error("a second hold has begun")
	}
	p.require(p.Cancel, "")
	p.requireStillHeld()

	p.terms = ownTerms
	p.require(p.Cancel, machine.HoldWasCancelled)
	p.requirePaused(false)
}

func (p *standInPooler) setCache(seconds string) {
	p.setTable("DNS_HOSTS", "hostname ttl addrs", "other.example 9 10.0.0.7:0", "primary.example "+seconds+" [fd00::1]:0")
}

func TestCacheOfANameExpiresBeforeThePause(t *testing.T) {
	p := newStandInPooler(t)
	p.setTarget("primary.example")
	p.setCache("12")

	prepared := make(chan error, 1)
	go func() {
		_, err := p.Prepare(t.Context(), p.terms)
		prepared <- err
	}()
	p.awaitRounds("SHOW DNS_HOSTS")
	if state := p.read(p.fileOfHold("state")); state != "starting" || p.read("dns_max_ttl") != "1" {
		t.Errorf("with a cached address, the state is %s, and dns_max_ttl is %s", state, p.read("dns_max_ttl"))
	}

	p.setCache("0")
	if err := <-prepared; err != nil {
		t.Fatal(err)
	}
	p.require(p.Hold, machine.HoldIsOn)

	// Somebody sets a value of their own meanwhile.
	p.set("dns_max_ttl", "7")
	p.require(p.Cancel, machine.HoldWasCancelled)
	p.awaitFile(p.fileOfHold("finished"), "")
	if ttl := p.read("dns_max_ttl"); ttl != "7" {
		t.Errorf("dns_max_ttl is %s", ttl)
	}
}

func TestNextHoldRestoresTheCacheForKilledGuards(t *testing.T) {
	p := newStandInPooler(t)
	p.setTarget("primary.example")
	p.require(p.Prepare, machine.HoldIsReady)
	p.kill(p.read(p.fileOfHold("spare.pid")), p.read(p.fileOfHold("guard.pid")))

	p.require(p.Prepare, machine.HoldIsReady)
	p.require(p.Cancel, machine.HoldWasCancelled)
	p.awaitFile("dns_max_ttl", "15")
}

func TestGuardWaitsUntilThePoolerCannotUseTheFormerAddress(t *testing.T) {
	p := newStandInPooler(t)
	p.setTarget("primary.example")
	p.set("server.fd00::1", replica)
	p.beginHold()

	p.setCache("5")
	p.set("resolved", "fd00::2 STREAM\n")
	p.requireStillHeld()
	p.set("server.", newPrimary)
	p.requireStillHeld()

	p.set("resolved", "fd00::2 STREAM\nfd00::1 STREAM\n")
	p.requireStillHeld()
	p.setCache("0")
	p.requireStillHeld()

	p.set("refusal.DNS_HOSTS", "no memory")
	p.requireStillHeld()
	p.set("resolved", "fd00::2 STREAM\n")
	p.requireStillHeld()

	p.remove("refusal.DNS_HOSTS")
	p.require(p.AwaitEnd, machine.HoldWasRouted)
	if ttl := p.read("dns_max_ttl"); ttl != "1" {
		t.Errorf("while the guard watches the pool, dns_max_ttl is %s", ttl)
	}

	p.setClock(5 * time.Second)
	p.awaitFile("dns_max_ttl", "15")
}

func TestGuardJudgesThePoolByItsOwnConnections(t *testing.T) {
	p := newStandInPooler(t)
	p.set("server.10.0.0.1", replica)
	p.set("server.10.0.0.2", newPrimary)
	p.set("server.10.0.0.3", "down")
	p.beginHold()
	verdict := p.fileOfHold("pool")

	p.setServers("app idle 10.0.0.2 0", "app idle 10.0.0.3 0")
	p.set("server.", newPrimary)
	p.awaitFile(verdict, "unknown")

	p.setServers("app idle 10.0.0.2 0", "twin idle 10.0.0.1 0")
	p.awaitFile(verdict, "astray")
	p.awaitRounds("RECONNECT")

	p.set("refusal.SERVERS", "no memory")
	p.awaitFile(verdict, "unknown")
	p.remove("refusal.SERVERS")
	p.awaitFile(verdict, "astray")

	p.setServers("app new - 0")
	p.awaitFile(verdict, "unknown")

	// Neither a database with another target counts, nor a connection that is about to be closed.
	p.set("next.SERVERS", table(headingsOfServers, "app idle 10.0.0.2 0", "reads idle 10.0.0.1 0", "app active 10.0.0.1 1"))
	p.setServers("app idle 10.0.0.1 0")
	if ended := p.require(p.AwaitEnd, machine.HoldWasRouted); ended.Pool != machine.PoolWasRenewed {
		t.Errorf("the hold has ended with %+v", ended)
	}

	// The guard goes on watching after its first good look.
	p.setServers("app idle 10.0.0.1 0")
	p.awaitFile(verdict, "astray")
}

func TestLookReadsTheLimitsThatNoCommandShows(t *testing.T) {
	p := newStandInPooler(t)
	p.setCache("12")
	p.set("proc/"+p.pid+"/root/etc/pgbouncer.ini", `[databases]
app = host=db password=secret query_wait_timeout=5
;old = query_wait_timeout=1
plain = host=db
%include users.ini
[pgbouncer]
query_wait_timeout = 120`)
	p.set("proc/"+p.pid+"/cwd/users.ini", "[users]\n  batch=query_wait_timeout = '7' pool_size=3\n")

	process := p.run(p.Look)
	wanted := []machine.Row{{"kind": "database", "name": "app", "query_wait_timeout": "5"}, {"kind": "user", "name": "batch", "query_wait_timeout": "7"}}
	if !reflect.DeepEqual(process.OwnTimeouts, wanted) || process.FileLimit != 1024 || len(process.DNSHosts) != 2 || process.Failure != "" {
		t.Errorf("the look has found %+v", process)
	}
	if !slices.Equal(process.Target, slices.Repeat([]string{formerPrimary}, 4)) || process.PID != p.pid {
		t.Errorf("process %s has the target %q", process.PID, process.Target)
	}
	if strings.Contains(p.read("output"), "secret") {
		t.Error("a password has left the machine")
	}

	p.remove("proc/" + p.pid + "/cwd/users.ini")
	process = p.run(p.Look)
	if !strings.Contains(process.Failure, "users.ini") {
		t.Errorf("without an included file, the failure is %q", process.Failure)
	}
}

func TestLookNamesEachQueryThatFails(t *testing.T) {
	t.Parallel()

	for _, name := range []string{"CONFIG", "DATABASES", "POOLS", "SERVERS", "DNS_HOSTS"} {
		t.Run(name, func(t *testing.T) {
			p := newStandInPooler(t)
			p.set("refusal."+name, "no memory")

			if failure := p.run(p.Look).Failure; !strings.EqualFold(failure, "SHOW "+name+" has failed: ERROR: no memory") {
				t.Errorf("the failure is %q", failure)
			}
		})
	}
}

func TestPoolerCountsAsServingOnlyIfItSaysSo(t *testing.T) {
	t.Parallel()

	withoutState := func(refusal string) map[string]string {
		return map[string]string{"refusal.STATE": "invalid command", "refusal.PAUSEPGBOUNCER": refusal}
	}
	for name, c := range map[string]struct {
		files               map[string]string
		isPaused, isUnknown bool
	}{
		"active":         {},
		"paused":         {files: map[string]string{"paused": ""}, isPaused: true},
		"a new word":     {files: map[string]string{"table.STATE": table("key value", "active partly")}, isUnknown: true},
		"no connection":  {files: map[string]string{"full": ""}, isUnknown: true},
		"old and active": {files: withoutState("cannot pause admin db: pgbouncer")},
		"old and paused": {files: withoutState("already suspended/paused"), isPaused: true},
		"a new refusal":  {files: withoutState("not now"), isUnknown: true},
	} {
		t.Run(name, func(t *testing.T) {
			p := newStandInPooler(t)
			for file, content := range c.files {
				p.set(file, content)
			}

			processes, err := p.State(t.Context())
			if err != nil || processes[0].IsPaused != c.isPaused || (processes[0].Failure != "") != c.isUnknown {
				t.Errorf("the state is %+v: %v", processes, err)
			}
		})
	}
}
