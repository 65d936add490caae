package patroni

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// In the recording with-dependants, the leader archives, and a consumer streams from the permanent logical slot cdc.

const (
	onLeader   = `SQL 127.0.0.11 `
	onB        = `SQL 127.0.0.12 `
	onReplicas = `SQL 127.0.0.1[23] `
)

func rollOfLeader() system.Question { return system.Question{Nodes: []string{"a"}, LogsIn: true} }

// difference is an edit of the answers of replicas.
type difference struct {
	subject, pattern, replacement string
	topic                         topic
	reason                        string
}

func differences() []difference {
	const firstRule = `^\[`
	rule := func(fields, method string) string {
		return `[{"name": "the rule \"` + fields + `\" of pg_hba.conf", "method": "` + method + `"},`
	}

	return []difference{
		{"equipment", `"cdc"`, `"other"`, topicSlots, "it lacks the logical slot cdc"},
		{"equipment", `"invalid": \w+`, `"invalid": true`, topicSlots, "its logical slot cdc is invalid"},
		{"equipment", `test_decoding`, `pgoutput`, topicSlots, "its logical slot cdc has another plugin or database"},
		{"equipment", `"database": "postgres"`, `"database": "shop"`, topicSlots, "its logical slot cdc has another plugin or database"},
		{"equipment", `"confirmed": `, `"confirmed": 9`, topicSlots, "its logical slot cdc is ahead of the leader's"},
		{"equipment", `feedback": true`, `feedback": false`, topicSlots, "its hot_standby_feedback is off.*"},
		{"equipment", `archive_command or`, `x`, topicSettings, "it lacks the setting archive_command or archive_library"},
		{"equipment", `by_default": false`, `by_default": true`, topicSettings, "it has default_transaction_read_only.*"},
		{"preloaded", `pg_stat_statements`, `other`, topicLibraries, "it lacks the preloaded library pg_stat_statements"},
		{"collations", `"ICU": "`, `"ICU": "1`, topicCollations, "its collation version for ICU is .*"},
		{"collations", `postgres": null`, `postgres": "2.41"`, topicCollations, "its collation version for the database postgres is .*"},
		{"ordered", `host all all`, `host all postgres`, topicHostRules, `it does not admit the clients of the rule "host all all .*`},
		{"ordered", `host replication`, `hostssl replication`, topicHostRules, `it does not admit the clients of the rule "host replication .*`},
		{"ordered", `"trust"`, `"cert"`, topicHostRules, `it does not admit .* with the method trust`},
		{"ordered", firstRule, rule("host shop app all reject", "reject"), topicHostRules, `it does not admit .*`},
		{"ordered", firstRule, `[{"line": 7},`, topicHostRules, "line 7 of its pg_hba.conf has an error"},
	}
}

func TestSuccessorHasWhatClientsUseOnTheLeader(t *testing.T) {
	for _, version := range recordedVersions {
		for _, d := range differences() {
			recording := systemtest.Load(t, version+"/with-dependants")
			recording.Edit(t, onB+d.subject, d.pattern, d.replacement)
			if requests, err := handOver(t, recording); err != nil || !strings.Contains(requests, `"candidate":"c"`) {
				t.Errorf("%s: if only b differs, Patroni gets %q: %v", d.reason, requests, err)
			}

			recording = systemtest.Load(t, version+"/with-dependants")
			recording.Edit(t, onReplicas+d.subject, d.pattern, d.replacement)
			systemtest.Match(t, "may a stop", mayStop(t, recording, "a"), "no: b cannot take over from a: "+d.reason)
			systemtest.Match(t, "may b stop", mayStop(t, recording, "b"), "yes")
			if requests, err := handOver(t, recording); err == nil || requests != "" {
				t.Errorf("%s: Patroni gets %q", d.reason, requests)
			}

			lastLook := system.Question{Nodes: []string{"a"}, LogsIn: true, IsLastLook: true}
			systemtest.Match(t, "the last look", systemtest.Verdict(t, replay(recording), lastLook), "yes")

			afterAcceptedLosses := replay(recording).(*cluster)
			afterAcceptedLosses.recipe.Tolerance = func(facts.Fact) bool { return true }
			isFact := regexp.MustCompile(`^it (lacks the (setting|preloaded)|does not admit)`).MatchString(d.reason)
			if verdict := systemtest.Verdict(t, afterAcceptedLosses, rollOfLeader()); strings.HasPrefix(verdict, "yes") != isFact {
				t.Errorf("%s: after --accept-loss, the answer is %s", d.reason, verdict)
			}

			recording.Nodes[0].Values[valueAccepts] = "archive, " + string(d.topic)
			systemtest.Match(t, "once accepted", mayStop(t, recording, "a"), "yes: you have accepted that b takes over although "+d.reason)
		}
	}
}

func TestSuccessorHasTheArchiveCommandOfTheLeader(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/with-dependants")
	recording.Edit(t, "equipment", `"databases"`, `"archiver_digest": "same", "databases"`)
	systemtest.Match(t, "with the same", mayStop(t, recording, "a"), "yes")

	recording.Edit(t, onReplicas+"equipment", `"same"`, `"other"`)
	systemtest.Match(t, "with another", mayStop(t, recording, "a"), "no: b cannot take over from a: its archive_command differs.*")

	recording.Nodes[0].Values[valueLocalSettings] = "work_mem, archive_command"
	systemtest.Match(t, "if that is meant", mayStop(t, recording, "a"), "yes")
}

func TestStartOfAMemberThatIsDownNamesTheRewind(t *testing.T) {
	effects, err := replay(systemtest.Load(t, "4.1.5/c-down")).MayStop(t.Context(), system.Question{Nodes: []string{"c"}})
	if err != nil || len(effects.Unchecked) != 1 || !strings.Contains(effects.Unchecked[0].Why.Error(), "rewind") {
		t.Errorf("the effects are %+v: %v", effects, err)
	}
}

// handOver returns the requests that Patroni gets for a handover from a, which prefers b.
func handOver(t *testing.T, recording *systemtest.Recording) (string, error) {
	t.Helper()
	api := &switchoverAPI{}
	recorded := replay(recording).(*cluster)
	recorded.client = &client{recipe: system.Recipe{HTTP: &http.Client{Transport: api}, Getenv: func(string) string { return "op:secret" }}}

	err := recorded.HandOver(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"b", "c"}})
	return strings.Join(api.requests, "; "), err
}

func TestStopOfLeaderOnEditedRecordings(t *testing.T) {
	type edit struct{ query, pattern, replacement string }
	var (
		lagging    = edit{onLeader + "dependants", `"position": `, `"position": 9`}
		notKept    = edit{"/config", `"cdc"`, `"other"`}
		notCopied  = edit{onReplicas + "equipment", `"cdc"`, `"other"`}
		backlog    = edit{"backlog", `(?s).+`, `{"files": 4, "oldest_age_seconds": 60}`}
		failing    = edit{"dependants", `"archiver": "\w+"`, `"archiver": "fails"`}
		noFailover = edit{"/cluster", `"role": "replica"`, `"role": "replica", "tags": {"nofailover": true}`}
		unlogged   = edit{"unlogged", `\[\]`, `["cache"]`}
	)
	pending := func(name string) edit {
		return edit{onLeader + "equipment", `pending_settings": \[`, `$0"` + name + `"`}
	}

	for name, c := range map[string]struct {
		edits   []edit
		verdict string
	}{
		"healthy":                  {nil, "yes"},
		"a consumer lags":          {[]edit{lagging}, `no: the shutdown would wait for the consumer "pg_recvlogical" of the slot cdc .*`},
		"it lags, and no handover": {[]edit{lagging, noFailover}, `no: the shutdown would wait for .*`},
		"a physical one lags":      {[]edit{lagging, {"dependants", `"logical": true`, `"logical": false`}}, `yes: the consumer "pg_recvlogical" [^;]* is behind[^;]*`},
		"the archive fails":        {[]edit{backlog, failing}, "no: its archiving fails, and the archive lacks 4 files of its log"},
		"the archive hangs":        {[]edit{backlog}, "no: its archiving does not catch up in time.*"},
		"an old failure":           {[]edit{failing}, "yes"},
		"old files, no archiving":  {[]edit{backlog, {"dependants", `"archives": true`, `"archives": false`}}, "yes"},
		"a backlog, no handover":   {[]edit{backlog, unlogged, noFailover}, inPlace},
		"a backup":                 {[]edit{{"backups", `\[\]`, `["pgBackRest [backup]"]`}}, `yes: the stop of a would cut off a base backup by "pgBackRest .*`},
		"unlogged tables":          {[]edit{unlogged}, "loss: the unlogged tables of the database postgres would be emptied .*"},
		"a slot of the leader":     {[]edit{notKept, notCopied}, "loss: the logical slot cdc would be lost .*"},
		"another tool copies it":   {[]edit{notKept}, "yes"},
		"PostgreSQL should":        {[]edit{notKept, notCopied, {"equipment", `"failover": \w+`, `"failover": true`}}, "no: .*it lacks the logical slot cdc"},
		"it is invalid anyway":     {[]edit{notCopied, {"equipment", `"invalid": \w+`, `"invalid": true`}}, "yes"},
		"a copy lacks its log":     {[]edit{{"without log", `\[\]`, `["cdc"]`}}, "no: .*it lacks the log that its logical slot cdc needs"},
		"a copy is behind":         {[]edit{{onReplicas + "equipment", `"confirmed": \d+`, `"confirmed": 1`}}, "yes"},
		"a library is on its way":  {[]edit{{onReplicas + "preloaded", `pg_stat`, `x`}, pending("shared_preload_libraries")}, "yes"},
		"so is the archive":        {[]edit{{onReplicas + "equipment", `archive_`, `x`}, pending("archive_mode")}, "yes"},
		"named standbys":           {[]edit{{onLeader + "equipment", `standbys": false`, `standbys": true`}}, "no: .*synchronous_standby_names"},
		"a wider rule":             {[]edit{{onReplicas + "ordered", `127.0.0.0 255.0.0.0`, `all`}}, "yes"},
		"a last rule rejects":      {[]edit{{onReplicas + "ordered", `\]$`, `,{"name": "the rule \"host all all all reject\" of pg_hba.conf", "method": "reject"}]`}}, "yes"},
		"all reject a user":        {[]edit{{"ordered", `^\[`, `[{"name": "the rule \"host all app all reject\" of pg_hba.conf", "method": "reject"},`}}, "yes"},
		"another hash":             {[]edit{{onLeader + "ordered", `trust`, `md5`}, {onReplicas + "ordered", `trust`, `scram-sha-256`}}, "yes"},
		"rules for own addresses":  {[]edit{{onLeader + "ordered", `127.0.0.0 255.0.0.0`, `127.0.0.11 255.255.255.255`}, {onReplicas + "ordered", `127.0.0.0 255.0.0.0`, `127.0.0.12 255.255.255.255`}}, "yes"},
	} {
		for _, version := range recordedVersions {
			recording := systemtest.Load(t, version+"/with-dependants")
			for _, e := range c.edits {
				recording.Edit(t, e.query, e.pattern, e.replacement)
			}
			systemtest.Match(t, version+": "+name, systemtest.Verdict(t, replay(recording), rollOfLeader()), c.verdict)
		}
	}
}

func TestStatusShowsLaggingConsumerAsOutageAndHandoverRefuses(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/with-dependants")
	recording.Edit(t, "dependants", `"position": `, `"position": 9`)

	systemtest.Match(t, "may a stop", mayStop(t, recording, "a"), "outage: writes would fail, because the shutdown would wait for .*")
	if requests, err := handOver(t, recording); err == nil || requests != "" {
		t.Errorf("Patroni gets %q", requests)
	}
}

func TestHangingStopNamesTheConsumer(t *testing.T) {
	const advice = `.*the consumer "pg_recvlogical" of the slot cdc \(walsender \d+\): stop that consumer.*`
	recording := systemtest.Load(t, "4.1.5/with-dependants")
	recorded := replay(recording).(*cluster)
	recorded.client = &client{recipe: system.Recipe{HTTP: &http.Client{Transport: &switchoverAPI{}}, Getenv: func(string) string { return "" }}}

	systemtest.Match(t, "the failed switchover", recorded.HandOver(t.Context(), system.HandoverRequest{Leader: "a"}).Error(), advice)
	recording.Edit(t, statusOfA, `"state": "running"`, `"state": "stopping"`)
	systemtest.Match(t, "the state of a", systemtest.Condition(t, recorded, "a"), advice)
}

// changingQueries answers some SQL itself, so that the answer can depend on the time.
type changingQueries struct {
	queries

	answer func(query string) ([]byte, error)
}

func (q changingQueries) row(ctx context.Context, server databaseServer, query string) ([]byte, error) {
	if answer, err := q.answer(query); answer != nil || err != nil {
		return answer, err
	}
	return q.queries.row(ctx, server, query)
}

func TestBusyDependantsGetTimeToCatchUp(t *testing.T) {
	// The leader writes 1,000 bytes a second.
	consumerAt := func(sent, confirmed func(now int) int) func(int) string {
		return func(now int) string {
			const format = `{"position": %d, "consumers": [{"logical": true, "sent": %d, "confirmed": %d}]}`
			return fmt.Sprintf(format, 1000*now, 1000*sent(now), 1000*confirmed(now))
		}
	}
	behind := func(seconds int) func(int) int { return func(now int) int { return now - seconds } }
	everyTenSeconds := func(now int) int { return now - 1 - now%10 }
	backlogOf := func(age func(int) int) func(int) string {
		return func(now int) string { return fmt.Sprintf(`{"files": 2, "oldest_age_seconds": %d}`, age(now)) }
	}

	for name, c := range map[string]struct {
		query   string
		answer  func(now int) string
		verdict string
	}{
		"a busy consumer":     {dependantsQuery, consumerAt(behind(1), behind(2)), "yes"},
		"one reports seldom":  {dependantsQuery, consumerAt(behind(0), everyTenSeconds), "yes"},
		"one receives slowly": {dependantsQuery, consumerAt(behind(6), behind(6)), "no: the shutdown would wait .*"},
		"one confirms slowly": {dependantsQuery, consumerAt(behind(0), behind(20)), "no: the shutdown would wait .*"},
		"a busy archiver":     {backlogQuery, backlogOf(func(int) int { return 4 }), "yes"},
		"one that hangs":      {backlogQuery, backlogOf(behind(99)), "no: its archiving does not catch up .*"},
	} {
		synctest.Test(t, func(t *testing.T) {
			recorded := replay(systemtest.Load(t, "4.1.5/with-dependants")).(*cluster)
			recorded.recipe.Nodes[0].Values["catch_up_limit"] = "3s"
			recorded.reportTime = reportTime

			began := time.Now()
			recorded.queries = changingQueries{queries: recorded.queries, answer: func(query string) ([]byte, error) {
				if query != c.query {
					return nil, nil
				}
				return []byte(c.answer(100 + int(time.Since(began).Seconds()))), nil
			}}
			systemtest.Match(t, name, systemtest.Verdict(t, recorded, rollOfLeader()), c.verdict)
		})
	}
}

func TestConsumerNeedNotConfirmAnUnfinishedRecord(t *testing.T) {
	const position = 100 * 8192
	if !(consumer{Sent: position - 40, Confirmed: position - 40}).hasConfirmed(position) {
		t.Error("a consumer must confirm what nobody can send")
	}
	if (consumer{Sent: position - 40, Confirmed: position - 80}).hasConfirmed(position) {
		t.Error("a consumer need not confirm what it has been sent")
	}
}

func TestMissingRightIsReportedAndStopsNoRoll(t *testing.T) {
	for denied, right := range map[string]string{
		librariesQuery: rightToReadSettings, dataFolderQuery: rightToReadSettings, orderedHostRulesQuery: rightToReadHostRules, backlogQuery: "pg_monitor",
	} {
		recording := systemtest.Load(t, "4.1.5/with-dependants")
		recorded := replay(recording).(*cluster)
		recorded.queries = changingQueries{queries: recorded.queries, answer: func(query string) ([]byte, error) {
			if query != denied {
				return nil, nil
			}
			return nil, explain(t.Context(), &pgconn.PgError{Code: "42501", Message: "permission denied"})
		}}

		effects, err := recorded.MayStop(t.Context(), rollOfLeader())
		if err != nil || !strings.Contains(fmt.Sprint(effects.Unchecked), right) {
			t.Errorf("without %s: %v, %v", right, effects, err)
		}

		if denied == backlogQuery {
			recording.Edit(t, "dependants", `"archiver": "\w+"`, `"archiver": "fails"`)
			systemtest.Match(t, "a failure without that right", systemtest.Verdict(t, recorded, rollOfLeader()), "no: its archiving fails")
		}
	}
}

// machineWithFullLog has room everywhere but in the folder of the log.
type machineWithFullLog struct{ system.Machine }

func (machineWithFullLog) FullDisk(_ context.Context, neededBytes uint64, folders ...string) (string, error) {
	if neededBytes > 0 && slices.ContainsFunc(folders, func(folder string) bool { return strings.HasSuffix(folder, "/pg_wal") }) {
		return "pg_wal has only 0 MiB free", nil
	}
	return "", nil
}

func TestOnlyARollAsksForTheDiskOfTheSuccessor(t *testing.T) {
	recorded := replay(systemtest.Load(t, "4.1.5/with-dependants")).(*cluster)
	recorded.recipe.MachineOf = func(string) system.Machine { return machineWithFullLog{} }

	systemtest.Match(t, "a roll", systemtest.Verdict(t, recorded, rollOfLeader()), "no: b cannot take over from a: its disk is full: .*")
	systemtest.Match(t, "status", systemtest.Verdict(t, recorded, system.Question{Nodes: []string{"a"}}), "yes")
}

func TestDivergedReplicaHasTheOnlyCopyOfItsWrites(t *testing.T) {
	const diverged, lost = "no: b has diverged from the leader: .*", "loss: the writes that only b has .*"

	for _, c := range []struct{ leaderTimeline, ownTimeline, history, leader, own string }{
		{"2", "1", `[[1, 5]]`, diverged, lost},
		{"1", "2", `[]`, diverged, lost},
		{"2", "1", `[[1, 999999999999]]`, "no: b does not stream", "yes"},
		{"2", "1", `[]`, "no: b does not stream", "yes"},
	} {
		recording := systemtest.Load(t, "4.1.5/b-cannot-log-in")
		recording.Edit(t, statusOfA, `"timeline": \d+`, `"timeline":  `+c.leaderTimeline)
		recording.Edit(t, statusOfB, `"timeline": \w+`, `"timeline":  `+c.ownTimeline)
		recording.Answers["GET "+recording.Nodes[0].Values["url"]+"/history"] = systemtest.Answer{Value: []byte(c.history)}

		systemtest.Match(t, "may a stop", mayStop(t, recording, "a"), c.leader)
		systemtest.Match(t, "may b stop", mayStop(t, recording, "b"), c.own)
		if state := systemtest.Condition(t, replay(recording), "b"); strings.Contains(state, "patronictl reinit") != (c.own == lost) {
			t.Errorf("the state of b is: %s", state)
		}
	}
}

// Commits wait for such a standby, so it has to receive the log in time. It need not replay it.
func TestSynchronousStandbyThatMayNotTakeOverMustStillKeepUp(t *testing.T) {
	for position, verdict := range map[string]string{`"re\w+_location": \d+`: `no: b lags by .*`, `"replayed_location": \d+`: "yes"} {
		recording := systemtest.Load(t, "4.1.5/synchronous")
		recording.Edit(t, "/cluster", `"role": "sync_standby"`, `$0, "tags": {"nofailover": true}`)
		recording.Edit(t, statusOfB, position, `"replayed_location": 1`)
		systemtest.Match(t, position, mayStop(t, recording, "c"), verdict)
	}
}

func TestOnlyKnownTopicsCanBeAccepted(t *testing.T) {
	for list, isValid := range map[string]bool{"": true, "collations, pg_hba": true, "collation": false} {
		values := Profile().Values
		values["url"], values[valueAccepts] = "http://a:8008", list
		if err := checkValues(values); (err == nil) != isValid {
			t.Errorf("%q: %v", list, err)
		}
	}
}
