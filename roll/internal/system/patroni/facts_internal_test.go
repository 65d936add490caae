package patroni

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system/systemtest"
)

// lossesAfter compares a node before and after a change of the recorded answers, as a roll does.
func lossesAfter(t *testing.T, recording *systemtest.Recording, node string, change func()) string {
	t.Helper()
	source := replay(recording)
	baseline := facts.NewBaseline(source.Facts(t.Context(), node))

	change()
	acceptsNothing := func(facts.Fact) bool { return false }
	return strings.Join(baseline.Compare(t.Context(), source, node, acceptsNothing), "; ")
}

func TestOnlyWhatTheNodeAloneHasLostIsALoss(t *testing.T) {
	const (
		sqlOfA = "SQL 127.0.0.11"
		sqlOfB = "SQL 127.0.0.12"
	)
	cases := []struct{ name, node, query, pattern, replacement, losses string }{
		{"another database", "b", statusOfB, `identifier": "\d+"`, `identifier": "1"`, `the database system \d+`},
		{"an older position", "b", statusOfB, `location": \d+`, `location": 1`, "its position .*"},
		{"only the archive", "c", statusOfC, `"streaming"`, `"in archive recovery"`, "its streaming replication"},
		{"no slot", "b", sqlOfB, `"its replication slot on the source",`, "", "its replication slot on the source"},
		{"a rule there and on the leader", "b", "SQL 127.0.0.1[12]", `host all all`, "host all app", `the rule "host all all .*`},
		{"a rule everywhere", "b", "SQL", `host all all`, "host all app", ""},
		{"a rule there", "b", sqlOfB, `host all all`, "host all app", `the rule "host all all .*`},
		{"a database there", "b", sqlOfB, `"the database shop",`, "", "the database shop"},
		{"a database that the delayed c still has", "b", "SQL 127.0.0.1[12]", `"the database shop",`, "", ""},
		{"a database on the leader", "a", sqlOfA, `"the database shop",`, "", ""},
		{"a permanent slot there", "b", sqlOfB, `"feed"`, `"other"`, "the logical slot feed"},
		{"a permanent slot everywhere", "b", "/config", `"feed"`, `"other"`, ""},
		{"a consumer", "a", sqlOfA, `"pg_receivewal"`, "null", "the consumer of the slot barman"},
		{"a consumer with its slot", "a", sqlOfA, `"barman"`, `"other"`, ""},
		{"a member as a consumer", "a", sqlOfA, `"consumer": "c"`, `"consumer": null`, ""},
	}
	for _, c := range cases {
		recording := systemtest.Load(t, "4.1.5/with-consumers")
		losses := lossesAfter(t, recording, c.node, func() { recording.Edit(t, c.query, c.pattern, c.replacement) })
		systemtest.Match(t, c.name, losses, c.losses)
	}
}

func TestRuleThatOnlyTheNodeHadIsALoss(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/with-consumers")
	recording.Edit(t, "SQL 127.0.0.12", "host all all", "host all own")

	losses := lossesAfter(t, recording, "b", func() { recording.Edit(t, "SQL", "host all own", "host all app") })
	systemtest.Match(t, "the losses of b", losses, `the rule "host all own .*`)
}

func TestOnlyASettingThatNobodyHasAnnouncedCounts(t *testing.T) {
	fromFile := func(value string) runningSetting {
		return runningSetting{Value: value, Type: "integer", Minimum: "0", Maximum: "999", Source: "configuration file"}
	}
	byDefault := func(value string) runningSetting { return runningSetting{Value: value, Source: "default"} }
	pending := fromFile("1")
	pending.AwaitsRestart = true

	for _, c := range []struct {
		name          string
		before, after runningSetting
		changes       string
	}{
		{"work_mem", fromFile("1"), fromFile("2"), "work_mem"},
		{"work_mem", fromFile("1"), byDefault("2"), "work_mem"},
		{"work_mem", fromFile("1"), byDefault("1"), ""},
		{"restore_command", fromFile("1"), fromFile("2"), "restore_command"},
		{"wal_buffers", byDefault("1"), byDefault("2"), ""},
		{"shared_buffers", pending, fromFile("2"), ""},
		{"max_connections", fromFile("100"), fromFile("200"), ""},
		{"max_connections", fromFile("200"), fromFile("100"), "max_connections"},
		{"primary_conninfo", fromFile("1"), fromFile("2"), ""},
	} {
		recording := systemtest.Load(t, "4.1.5/with-consumers")
		answerWith(t, recording, "GET "+recording.Nodes[1].Values["url"]+"/config", json.RawMessage(`{"postgresql": {"parameters": {"max_connections": 200}}}`))
		runWith := func(shown runningSetting) {
			answerWith(t, recording, "SQL 127.0.0.12 running settings", runningSettings{ByName: map[string]runningSetting{c.name: shown}})
		}

		runWith(c.before)
		systemtest.Match(t, fmt.Sprint(c), systemtest.Changes(t, replay(recording), "b", func() { runWith(c.after) }), c.changes)
	}
}

func TestPromotionIsNoLoss(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/with-consumers")
	losses := lossesAfter(t, recording, "b", func() {
		recording.Edit(t, "/cluster", `"leader"`, `"replica"`)
		recording.Edit(t, "/cluster", `("name": "b",\s+"role": )"replica"`, `$1"leader"`)
		recording.Answers["SQL 127.0.0.12 "+kindRecovery] = recording.Answers["SQL 127.0.0.11 "+kindRecovery]
	})
	systemtest.Match(t, "the losses of b", losses, "")
}

func TestDelayedReplicaNeedNotStreamAgain(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/with-consumers")
	losses := lossesAfter(t, recording, "c", func() {
		recording.Edit(t, statusOfC, `"streaming"`, `"in archive recovery"`)
		recording.Edit(t, "SQL 127.0.0.13", `"delayed": false`, `"delayed": true`)
	})
	systemtest.Match(t, "the losses of c", losses, "")
}

func TestOnlyAnArchiverThatWorkedAndFailsNowIsALoss(t *testing.T) {
	for _, c := range []struct{ before, after, losses string }{
		{"succeeds", "fails", "a working archive .*"},
		{"succeeds", "succeeds", ""},
		{"succeeds", "unknown", ""},
		{"fails", "fails", ""},
		{"unknown", "fails", ""},
	} {
		recording := systemtest.Load(t, "4.1.5/with-consumers")
		answerWith(t, recording, "SQL 127.0.0.11 archiver", c.before)

		losses := lossesAfter(t, recording, "b", func() { answerWith(t, recording, "SQL 127.0.0.11 archiver", c.after) })
		systemtest.Match(t, c.before+", then "+c.after, losses, c.losses)
	}
}

func TestWidenedHostRuleIsNoLoss(t *testing.T) {
	const loopback = " 127.0.0.0 255.0.0.0"
	for _, c := range []struct {
		before, after string
		isLost        bool
	}{
		{"host all all" + loopback, "host all all 0.0.0.0 0.0.0.0", false},
		{"hostssl shop app" + loopback, "host all all all", false},
		{"host shop app db.example.com", "host all app db.example.com", false},
		{"host all all ::1 ffff:ffff::", "host all all :: ::", false},
		{"local shop app", "local all all", false},
		{"local shop app reject", "local all app reject", false},
		{"local shop app", "local all all reject", true},
		{"local all all", "host all all all", true},
		{"host all all" + loopback, "host all all 127.0.0.0 255.255.0.0", true},
		{"host all all" + loopback, "host all all :: ::", true},
		{"host all all" + loopback, "hostssl all all" + loopback, true},
		{"host all all" + loopback, "host all all all reject", true},
		{"host all all" + loopback + " reject", "host all all all", true},
		{"host replication all" + loopback, "host all all all", true},
	} {
		recording := systemtest.Load(t, "4.1.5/with-consumers")
		setRule := func(rule string) {
			answerWith(t, recording, "SQL 127.0.0.12 "+kindHostRules, []string{`the rule "` + rule + `" of pg_hba.conf`})
		}
		setRule(c.before)

		if losses := lossesAfter(t, recording, "b", func() { setRule(c.after) }); (losses != "") != c.isLost {
			t.Errorf("from %q to %q, the losses are %q", c.before, c.after, losses)
		}
	}
}

func TestPgBouncerMustComeBack(t *testing.T) {
	for query, want := range map[string]string{
		"greet 127.0.0.12":     "its PgBouncer; logins through its PgBouncer",
		"SQL 127.0.0.12 login": "logins through its PgBouncer",
	} {
		recording := systemtest.Load(t, "4.1.5/with-consumers")
		losses := lossesAfter(t, recording, "b", func() { recording.Answers[query] = systemtest.Answer{Error: "connection refused"} })
		systemtest.Match(t, query, losses, want)
	}
}

func TestUnreadKindNamesTheRightThatItNeeds(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/with-consumers")
	recording.Answers["SQL 127.0.0.12 "+kindHostRules] = systemtest.Answer{Error: "permission denied"}
	answerWith(t, recording, "SQL 127.0.0.12 progress", progress{})

	set := replay(recording).Facts(t.Context(), "b")
	systemtest.Match(t, "what is unread", fmt.Sprint(set.Unread), `\[{rules of pg_hba.conf .*pg_hba_file_rules.*: permission denied}\]`)
}

func TestMembersThatTheRecipeLacksAreListed(t *testing.T) {
	for name, want := range map[string]string{"healthy": "", "c-down": "", "c-unlisted": `{c 127.0.0.13 \d+}`} {
		unlisted, err := replay(systemtest.Load(t, "3.0.2/"+name)).UnlistedMembers(t.Context())
		systemtest.Match(t, name, fmt.Sprint(unlisted, err), `\[`+want+`\] <nil>`)
	}
}
