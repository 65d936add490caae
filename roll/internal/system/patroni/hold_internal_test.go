package patroni

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
	"tidal/roll/profile/systems"
	"tidal/roll/reports"
)

const startOfLeader = "1700000000.5"

// holdScene stands in for two poolers, for Patroni's switchover and for the roll, and notes the steps of a handover. The
// package e2e/interop/pooler has the real ones.
type holdScene struct {
	recordedQueries

	// second is the second pooler. The first one always works, and its steps are not noted.
	second              machine.PoolerProcess
	awaitFailure        error
	failureOfState      string
	holdFailure         error
	afterPrepare        machine.HoldState
	afterHold, afterEnd machine.HoldState
	switchoverCode      int
	longTransaction     string
	sessions            string
	isReadOnly          bool
	hookTime            time.Duration
	// answerTime and promotionTime count from the request for the switchover. A promotionTime of 0 means never.
	answerTime, promotionTime time.Duration
	duringHook                func()

	mu    sync.Mutex
	steps []string
	said  []string
	holds []reports.Hold
	// promotedAt is zero until the switchover is requested, and if the successor is never promoted.
	promotedAt time.Time
}

func workingPooler() machine.PoolerProcess {
	return machine.PoolerProcess{
		SystemUser: "postgres",
		Socket:     "/run/postgresql/.s.PGSQL.6432",
		PID:        "71",
		FileLimit:  1024,
		Pool:       machine.PoolHasFollowed,
		Config: []machine.Row{
			{"key": "pool_mode", "value": "transaction"},
			{"key": "max_client_conn", "value": "100"},
			{"key": "dns_max_ttl", "value": "15"},
			{"key": "query_wait_timeout", "value": "120"},
			{"key": "query_timeout", "value": "0"},
			{"key": "client_login_timeout", "value": "60"},
		},
		Databases: []machine.Row{{"name": "app", "host": "127.0.0.1", "port": "5000"}, {"name": "pgbouncer"}},
		Servers:   []machine.Row{{"state": "active", "remote_pid": "41", "user": "app", "database": "app"}},
		Target:    []string{startOfLeader, startOfLeader},
	}
}

func newHoldScene(t *testing.T) (*holdScene, *cluster) {
	t.Helper()
	recorded := replay(systemtest.Load(t, "4.1.5/healthy")).(*cluster)
	scene := &holdScene{
		recordedQueries: recorded.queries.(recordedQueries),
		second:          workingPooler(),
		afterPrepare:    machine.HoldIsReady,
		afterHold:       machine.HoldIsOn,
		afterEnd:        machine.HoldWasRouted,
		switchoverCode:  http.StatusOK,
		sessions:        `[{"pid": 41, "usename": "app"}]`,
	}

	recipe := &recorded.recipe
	values := recipe.Nodes[0].Values
	values[valueHoldLimit], values[valueHoldDrainLimit], values[valueClientDatabase] = "20s", "2s", "app"
	values["pg_port"] = "5432"
	recipe.Poolers = []systems.Address{{Host: "one", Port: "6432"}, {Host: "two", Port: "6432"}}
	recipe.PoolerAt = func(address systems.Address, _ string) system.Pooler {
		return scenePooler{scene, address.Host == "two"}
	}
	recipe.WatcherOfRoll = func() system.HandoverWatcher { return scene }
	recipe.HTTP = &http.Client{Transport: scene}
	recipe.Getenv = func(string) string { return "x" }

	recorded.queries = scene
	recorded.client = &client{recipe: *recipe}
	return scene, recorded
}

func (s *holdScene) note(step string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.steps = append(s.steps, step)
}

func (s *holdScene) row(ctx context.Context, server databaseServer, query string) ([]byte, error) {
	switch {
	case strings.Contains(query, machine.StartTimeExpression):
		return []byte(`"` + startOfLeader + `"`), nil
	case strings.Contains(query, "which has run for"):
		return []byte(`"` + s.longTransaction + `"`), nil
	case query == takesWritesQuery:
		return json.Marshal(!s.isReadOnly)
	case query == sessionsQuery:
		return []byte(s.sessions), nil
	}
	return s.recordedQueries.row(ctx, server, query)
}

func (s *holdScene) checkpoint(context.Context, databaseServer) error {
	s.note("checkpoint")
	return nil
}

func (s *holdScene) RoundTrip(request *http.Request) (*http.Response, error) {
	s.note("switchover")
	if s.promotionTime > 0 {
		s.mu.Lock()
		s.promotedAt = time.Now().Add(s.promotionTime)
		s.mu.Unlock()
	}
	sleep.For(request.Context(), s.answerTime)

	response := httptest.NewRecorder()
	response.WriteHeader(s.switchoverCode)
	return response.Result(), nil
}

func (s *holdScene) BeforeHandover(ctx context.Context, _, successor string) error {
	if s.duringHook != nil {
		s.duringHook()
	}
	s.note("before " + successor)
	sleep.For(ctx, s.hookTime)
	return nil
}

func (s *holdScene) AfterHandover(_ context.Context, _, _ string, isDone bool) error {
	s.note(fmt.Sprint("after ", isDone))
	return nil
}

func (s *holdScene) RecordHold(_ context.Context, _ string, isHolding bool) error {
	s.note(fmt.Sprint("journal ", isHolding))
	return nil
}

func (s *holdScene) page(ctx context.Context, url string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.promotedAt.IsZero() && !time.Now().Before(s.promotedAt) {
		return []byte(`{"state": "running", "role": "primary"}`), nil
	}
	return s.recordedQueries.page(ctx, url)
}

func (s *holdScene) ReportHold(hold *reports.Hold) { s.holds = append(s.holds, *hold) }

func (s *holdScene) Say(_, text string) { s.said = append(s.said, text) }

type scenePooler struct {
	*holdScene

	isSecond bool
}

func (p scenePooler) answer(step string, ofFirst, ofSecond machine.HoldState) []machine.PoolerProcess {
	process := workingPooler()
	process.Hold = ofFirst
	if p.isSecond {
		process = p.second
		process.Hold = ofSecond
	}
	if p.isSecond && step != "" {
		p.note(step)
	}
	process.Times = timesOfHold(step)
	return []machine.PoolerProcess{process}
}

func (p scenePooler) State(context.Context) ([]machine.PoolerProcess, error) {
	processes := p.answer("", "", "")
	processes[0].IsPaused = p.isSecond && p.afterEnd == machine.HoldIsOn
	if p.isSecond {
		processes[0].Failure = p.failureOfState
	}
	return processes, nil
}

func (p scenePooler) Prepare(context.Context, machine.HoldTerms) ([]machine.PoolerProcess, error) {
	return p.answer("prepare", machine.HoldIsReady, p.afterPrepare), nil
}

func (p scenePooler) Look(context.Context, machine.HoldTerms) ([]machine.PoolerProcess, error) {
	return p.answer("", "", ""), nil
}

func (p scenePooler) Hold(ctx context.Context, _ machine.HoldTerms) ([]machine.PoolerProcess, error) {
	processes := p.answer("hold", machine.HoldIsOn, p.afterHold)
	if p.isSecond && p.holdFailure != nil {
		<-ctx.Done()
		return nil, p.holdFailure
	}
	return processes, nil
}

func (p scenePooler) AwaitEnd(ctx context.Context, _ machine.HoldTerms) ([]machine.PoolerProcess, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	processes := p.answer("await", machine.HoldWasRouted, p.afterEnd)
	if p.isSecond && p.awaitFailure != nil {
		return nil, p.awaitFailure
	}
	return processes, nil
}

func (p scenePooler) Cancel(context.Context, machine.HoldTerms) ([]machine.PoolerProcess, error) {
	return p.answer("cancel", machine.HoldWasCancelled, machine.HoldWasCancelled), nil
}

func TestSwitchoverHappensOnlyWhileAllPoolersHold(t *testing.T) {
	const (
		held      = "checkpoint, before b, prepare, journal true, hold, "
		completed = held + "switchover, after true, await, journal false, "
		cancelled = held + "cancel, journal false, after false, "
		lapse     = "given up: queries may have failed, because the pooler two:6432 "
	)
	for name, c := range map[string]struct {
		change         func(*holdScene)
		steps, outcome string
	}{
		"all is well": {func(*holdScene) {}, completed, "the pooler two:6432 has held its clients for 2.5 s"},
		"the limit comes first": {
			func(s *holdScene) {
				s.afterEnd = machine.HoldIsOverdue
				s.second.Pool = ""
			},
			completed, lapse + "has resumed at the limit of 20s",
		},
		"a pooler restarts": {func(s *holdScene) { s.afterEnd = "" }, completed, lapse + "was resumed or restarted during the hold"},
		"somebody resumes": {
			func(s *holdScene) { s.afterEnd = machine.HoldWasLifted },
			completed, lapse + "was resumed or restarted during the hold",
		},
		"a pooler stays paused": {
			func(s *holdScene) { s.afterEnd = machine.HoldIsOn },
			held + "switchover, after true, await, ",
			"given up: the pooler two:6432 is paused, so its clients wait; `ssh two sudo -u postgres psql -h /run/postgresql -p 6432 -U pgbouncer pgbouncer -c RESUME`",
		},
		"the guards are not ready": {
			func(s *holdScene) { s.afterPrepare = machine.HoldWasUnanswered },
			strings.Repeat("checkpoint, before b, prepare, cancel, after false, ", 3), "the guards of the pooler two:6432 are not ready",
		},
		"a query of the guard fails": {
			func(s *holdScene) { s.afterHold = machine.HoldWasUnanswered },
			strings.Repeat(cancelled, 3), "the guard of the pooler two:6432 does not hold its clients",
		},
		"a signal has worked": {func(s *holdScene) { s.second.WasSignalled = true }, completed, "its guard has sent the signal SIGUSR2"},
		"a signal is not confirmed": {
			func(s *holdScene) {
				s.second.WasSignalled = true
				s.failureOfState = "timeout expired"
			},
			held + "switchover, after true, await, ",
			"given up: it is unknown whether the pooler two:6432 holds its clients: timeout expired; if it does, `ssh two sudo kill -USR2 71` frees them",
		},
		"the pool was renewed": {func(s *holdScene) { s.second.Pool = machine.PoolWasRenewed }, completed, lapse + "has connected to another server"},
		"the pool is astray": {
			func(s *holdScene) { s.second.Pool = machine.PoolIsAstray },
			completed, "given up: the pooler two:6432 still connects to another server",
		},
		"the pool is unknown": {func(s *holdScene) { s.second.Pool = "" }, completed, "given up: it is unknown whether the connections of the pooler two:6432"},
		"the end is not seen": {
			func(s *holdScene) { s.awaitFailure = errors.New("silence") },
			completed, "given up: it is unknown whether the connections of the pooler two:6432 lead to the new primary: silence",
		},
		"the pool is astray after somebody has resumed": {
			func(s *holdScene) {
				s.afterEnd = machine.HoldWasLifted
				s.second.Pool = machine.PoolIsAstray
			},
			completed, "given up: the pooler two:6432 still connects to another server",
		},
		"a transaction is too long already": {
			func(s *holdScene) { s.longTransaction = "process 7" },
			strings.Repeat("checkpoint, before b, prepare, cancel, after false, ", 3), "after 3 attempts: a transaction is too long for the hold: process 7",
		},
		"a transaction does not end": {
			func(s *holdScene) { s.afterHold = machine.HoldFoundBusy },
			strings.Repeat(cancelled, 3), "after 3 attempts: a transaction through the pooler two:6432 has not ended within 2s: process 41 of user app",
		},
		"a pooler does not answer": {
			func(s *holdScene) { s.holdFailure = errors.New("silence") },
			strings.Repeat(cancelled, 3), "two:6432 has not confirmed the hold within 10s",
		},
		"a pooler has changed since the plan": {
			func(s *holdScene) { s.second.Target = []string{"replica"} },
			"", "after 3 attempts: the target 127.0.0.1:5000 of the pooler two:6432 leads to another server",
		},
		"Patroni refuses": {
			func(s *holdScene) { s.switchoverCode = http.StatusPreconditionFailed },
			strings.Repeat(held+"switchover, cancel, journal false, after false, ", 3), "after 3 attempts: switch over to b",
		},
		"the outcome is unknown": {
			func(s *holdScene) { s.switchoverCode = http.StatusServiceUnavailable },
			strings.Repeat(held+"switchover, after false, await, journal false, ", 3), "after 3 attempts: switch over to b",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				scene, recorded := newHoldScene(t)
				c.change(scene)
				err := recorded.HandOver(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"b", "c"}})

				outcome := fmt.Sprint(scene.said, err)
				if _, isFinal := errors.AsType[*system.GivenUpError](err); isFinal {
					outcome = "given up: " + err.Error()
				}
				if steps := strings.Join(scene.steps, ", "); steps != strings.TrimSuffix(c.steps, ", ") {
					t.Errorf("the steps are\n%s, want\n%s", steps, c.steps)
				}
				if !strings.Contains(outcome, c.outcome) || (c.steps == completed && (err != nil) != strings.HasPrefix(c.outcome, "given up")) {
					t.Errorf("the outcome is %q, want %q", outcome, c.outcome)
				}
			})
		})
	}
}

func TestHandoverThatHasRunOutOfTimeStillAwaitsTheEndOfTheHold(t *testing.T) {
	scene, recorded := newHoldScene(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	held := &heldSwitchover{cluster: recorded, planned: switchover{leader: &node{id: "a"}}, hasGuards: true, isHolding: true}
	err := held.endHold(ctx, system.Pooler.AwaitEnd)
	if steps := strings.Join(scene.steps, ", "); err != nil || steps != "await, journal false" {
		t.Errorf("the steps are %s: %v", steps, err)
	}
}

func TestPausedPoolerIsAnOutageOnlyWithoutAGuard(t *testing.T) {
	for _, isGuarded := range []bool{true, false} {
		scene, recorded := newHoldScene(t)
		scene.afterEnd = machine.HoldIsOn
		scene.second.IsGuarded = isGuarded

		if paused := recorded.PausedPoolers(t.Context()); len(paused) != 1 || paused[0].IsOutage == isGuarded || paused[0].IsGuarded != isGuarded {
			t.Errorf("with a guard: %t, the paused poolers are %+v", isGuarded, paused)
		}
	}
}

func TestRulesAreAppliedAgainAfterASlowHook(t *testing.T) {
	for _, hasPoolers := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			scene, recorded := newHoldScene(t)
			if !hasPoolers {
				recorded.recipe.Poolers = nil
			}
			scene.hookTime = time.Minute
			damaged := replay(systemtest.Load(t, "4.1.5/b-cannot-log-in")).(*cluster)

			scene.duringHook = func() { scene.recordedQueries = damaged.queries.(recordedQueries) }
			_ = recorded.HandOver(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"b", "c"}})

			if steps := strings.Join(scene.steps, ", "); !regexp.MustCompile("before b, (prepare, cancel, )?after false").MatchString(steps) {
				t.Errorf("b has stopped streaming during the hook, and the steps are %s", steps)
			}
		})
	}
}

func TestPlanRefusesAHoldThatCannotWork(t *testing.T) {
	set := func(key, value string) func(*holdScene) {
		return func(s *holdScene) {
			s.second.Config = append([]machine.Row{{"key": key, "value": value}}, s.second.Config...)
		}
	}
	database := func(key, value string) func(*holdScene) {
		return func(s *holdScene) { s.second.Databases[0][key] = value }
	}
	pool := func(row machine.Row) func(*holdScene) {
		return func(s *holdScene) { s.second.Pools = []machine.Row{row} }
	}
	target := func(answers ...string) func(*holdScene) {
		return func(s *holdScene) { s.second.Target = answers }
	}
	replication := func(kind string) func(*holdScene) {
		return func(s *holdScene) { s.second.Servers[0]["replication"] = kind }
	}
	ownTimeout := func(seconds string) func(*holdScene) {
		return func(s *holdScene) {
			s.second.OwnTimeouts = []machine.Row{{"kind": "user", "name": "batch", "query_wait_timeout": seconds}}
		}
	}
	cache := func(name, remaining, limit string) func(*holdScene) {
		return func(s *holdScene) {
			database("host", "primary.example")(s)
			set("dns_max_ttl", limit)(s)
			s.second.DNSHosts = []machine.Row{{"hostname": name, "ttl": remaining}}
		}
	}
	clientsAndPools := func(clients string, pools int) func(*holdScene) {
		return func(s *holdScene) {
			set("max_client_conn", clients)(s)
			s.second.Pools = slices.Repeat([]machine.Row{{"sv_active": "0"}}, pools)
		}
	}

	for i, c := range []struct {
		change func(*holdScene)
		want   string
	}{
		{set("query_wait_timeout", "120"), "yes"},
		{set("query_timeout", "0"), "yes"},
		{pool(machine.Row{"database": "idle", "pool_mode": "session", "sv_active": "0"}), "yes"},
		{set("pool_mode", "statement"), "yes"},
		{replication("none"), "yes"},
		{ownTimeout("0"), "yes"},
		{ownTimeout("21"), "yes"},
		{cache("primary.example", "60", "60"), "yes"},
		{cache("other.example", "600", "600"), "yes"},
		{clientsAndPools("1000", 8), "yes"},

		{func(s *holdScene) { s.second.Failure = "SHOW config has failed" }, `\?: the pooler two:6432 does not answer: SHOW config has failed`},
		{func(s *holdScene) { s.second.FileLimit = 0 }, `\?: .*how many files.*`},
		{func(s *holdScene) { s.second.Config = nil }, `\?: .*"" for its setting query_wait_timeout.*`},
		{set("max_client_conn", "many"), `\?: .*"many" for its setting max_client_conn.*`},
		{set("dns_max_ttl", "1min"), `\?: .*"1min" for its setting dns_max_ttl.*`},
		{set("pool_mode", "adaptive"), `\?: .*pool_mode "adaptive" for the database app.*`},
		{pool(machine.Row{"database": "reports", "pool_mode": "adaptive", "sv_active": "1"}), `\?: .*"adaptive" for the database reports.*`},
		{replication("hybrid"), `\?: .*the replication "hybrid".*`},

		{replication("logical"), "no: .*passes on logical replication.*process 41 of user app.*"},
		{replication("physical"), "no: .*passes on physical replication.*"},
		{ownTimeout("20"), "no: .*query_wait_timeout of 20s for the user batch.*"},
		{cache("primary.example", "0", "61"), "no: .*keeps the address of primary.example for 1m1s.*"},
		{cache("primary.example", "90", "15"), "no: .*keeps the address of primary.example for 1m30s.*"},
		{clientsAndPools("5000", 1), "no: .*max_client_conn of 5000, but may open only 1024 files.*"},
		{clientsAndPools("1000", 9), "no: .*max_client_conn of 1000, but may open only 1024 files.*"},
		{set("pool_mode", "session"), "no: .*session pooling for the database app.*"},
		{database("pool_mode", "session"), "no: .*session pooling for the database app.*"},
		{pool(machine.Row{"database": "reports", "pool_mode": "session", "sv_active": "1"}), "no: .*session pooling for the database reports.*"},
		{set("query_wait_timeout", "20"), "no: .*query_wait_timeout of 20s.*"},
		{set("query_timeout", "2.5"), "no: .*query_timeout of 2.5s.*"},
		{set("client_login_timeout", "5"), "no: .*client_login_timeout of 5s.*"},
		{func(s *holdScene) { s.second.IsPaused = true }, "no: the pooler two:6432 is paused already"},
		{database("name", "other"), "no: .*has no database app"},
		{database("port", "5432"), "no: .*the PostgreSQL of its own machine.*"},
		{database("host", "a,b,c"), "no: .*a list of hosts.*"},
		{target(), "no: .*does not answer"},
		{target(startOfLeader, "replica"), "no: .*leads to another server.*"},
		{target("1600000000.25"), "no: .*leads to another server.*"},
		{target("psql: error: password authentication failed"), "no: .*refuses the login.*password authentication failed"},

		{set("max_client_conn", "15"), "yes: .*max_client_conn of 15.*"},
		{func(s *holdScene) { s.longTransaction = "process 7" }, "yes: the switchover waits for .*process 7"},
		{
			func(s *holdScene) { s.second.Databases[0] = machine.Row{"name": "app", "host": "db-b", "port": "5432"} },
			"yes: the target db-b:5432 of the pooler two:6432 is node b itself.*",
		},
		{func(s *holdScene) { s.second.Databases[1] = machine.Row{"name": "reads", "port": "5001"} }, "yes: .*also holds the clients of reads.*"},
		{func(s *holdScene) { s.sessions = `[{"pid": 42, "usename": "cron"}]` }, "yes: the switchover cuts 1 connection of cron.*"},
	} {
		scene, recorded := newHoldScene(t)
		recorded.recipe.Nodes[1].Values["host"] = "db-b"
		recorded.recipe.Nodes[1].Values["pg_port"] = "5432"
		c.change(scene)
		warnings, err := recorded.CheckHold(t.Context(), "a")

		verdict := strings.Join(append([]string{"yes"}, warnings...), ": ")
		if refusal, isRefusal := errors.AsType[*system.RefusalError](err); isRefusal && refusal.Hint != "" {
			verdict = "no: " + refusal.Reason
		} else if err != nil {
			verdict = "?: " + err.Error()
		}
		systemtest.Match(t, fmt.Sprint("case ", i), verdict, c.want)

		if len(scene.steps) > 0 {
			t.Errorf("case %d: the plan has taken the steps %q", i, scene.steps)
		}
	}
}

func TestApplicationsNeverGetThePasswordOfAnotherUser(t *testing.T) {
	passwordFile := filepath.Join(t.TempDir(), "pgpass")
	if err := os.WriteFile(passwordFile, []byte("*:6432:*:listed:from-file\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct{ user, ownVariable, want string }{
		{"app", "", ""},
		{"app", "own", "own"},
		{"listed", "", "from-file"},
		{"", "", "of-postgres"},
	} {
		variables := map[string]string{"PGPASSWORD": "of-postgres", "PGPASSFILE": passwordFile, systems.VariableClientPassword: c.ownVariable}
		t.Setenv("PGPASSWORD", "of-postgres")
		opened := open(system.Recipe{
			Nodes:  []system.Node{{Values: map[string]string{"pg_user": "postgres", systems.ValueClientUser: c.user}}},
			Route:  systems.Address{Host: "pooler", Port: "6432"},
			Getenv: func(name string) string { return variables[name] },
		}).(*cluster)

		config, err := opened.client.connectionConfig(opened.applicationServer())
		if err != nil || config.Password != c.want {
			t.Errorf("%+v: got %+v, %v", c, config, err)
		}
	}
}

func (*holdScene) AwaitService(context.Context, string, time.Time, time.Duration) error { return nil }
