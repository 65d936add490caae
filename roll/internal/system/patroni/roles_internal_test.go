package patroni

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// recordingWithRoles returns a cluster of a version of Patroni, whose section postgresql has some further keys.
func recordingWithRoles(t *testing.T, name, version, keys string) *systemtest.Recording {
	t.Helper()
	recording := systemtest.Load(t, "4.1.5/"+name)
	recording.Edit(t, "/patroni$", `"version": "4.1.5"`, `"version":"`+version+`"`)
	recording.Edit(t, "/config$", `"use_slots"`, keys+`, "use_slots"`)

	// The recordings have some answers only from the leader.
	for _, replica := range recording.Nodes[1:] {
		recording.Answers["GET "+replica.Values["url"]+"/config"] = recording.Answers["GET "+recording.Nodes[0].Values["url"]+"/config"]
	}
	if running, isRecorded := recording.Answers[onLeader+"running settings"]; isRecorded {
		recording.Answers[onB+"running settings"] = running
	}
	return recording
}

func TestParametersAreJudgedByTheRoleOfTheMember(t *testing.T) {
	const differs = "work_mem is 4MB instead of 8MB"
	invalid := func(why string) string { return "Patroni's configuration is invalid: " + why }

	for _, c := range []struct{ version, keys, ofLeader, ofReplica string }{
		{"5.0.0", `"parameters_replica": {"Work_Mem": "8MB"}`, "", differs},
		{"5.0.0", `"parameters_primary": {"work_mem": "8MB"}`, differs, ""},
		{"5.0.0", `"parameters_standby_leader": {"work_mem": "8MB"}`, "", ""},
		{"5.0.0", `"parameters_replica": "no mapping"`, "", ""},
		{"5.0.0", `"parameters_replica": {"max_connections": 100, "port": 1}`, "", ""},
		{"4.1.5", `"parameters_replica": {"work_mem": "8MB", "nonsense": 1}`, "", ""},
		{"5.0.0", `"parameters_primary": {"work_mem": "8Mb"}`, invalid(`work_mem is "8Mb", [^;]*; the units [^;]*`), invalid(`work_mem is "8Mb".*`)},
		{"10.0.0", `"parameters_standby_leader": {"nonsense": 1}`, invalid(".* no setting nonsense"), invalid(".* no setting nonsense")},
		{"5.0.0", `"parameters_replica": {"max_connections": 200}`, invalid("parameters_replica has max_connections, .*"), invalid("parameters_replica has .*")},
	} {
		recorded := replay(recordingWithRoles(t, "with-dependants", c.version, c.keys)).(*cluster)

		for id, want := range map[string]string{"a": c.ofLeader, "b": c.ofReplica} {
			why, _, err := recorded.Outdated(t.Context(), id)
			systemtest.Match(t, id+" with "+c.keys, fmt.Sprint(why, "|", err), want+`\|<nil>`)

			if refusal := recorded.CheckPendingChange(t.Context(), id); (refusal != nil) != strings.Contains(want, "invalid") {
				t.Errorf("%s with %s: the plan says %v", id, c.keys, refusal)
			}
		}
	}
}

func TestValueOfARoleOverridesTheCommonOne(t *testing.T) {
	recording := recordingWithRoles(t, "with-dependants", "5.0.0", `"parameters_replica": {"shared_buffers": "32MB"}`)
	recording.Edit(t, onB+"running settings", `"2048"`, `"4096"`)

	if why, _, err := replay(recording).(*cluster).Outdated(t.Context(), "b"); why != "" || err != nil {
		t.Errorf("%s: %v", why, err)
	}
}

func TestNoRollAppliesAValueOfTheLeaderThatNeedsARestart(t *testing.T) {
	for keys, want := range map[string]string{
		`"parameters_primary": {"shared_buffers": "32MB"}`:                                                   "No roll can apply .*`patronictl restart x a`.*",
		`"parameters_primary": {"shared_buffers": "32MB"}, "parameters_replica": {"shared_buffers": "32MB"}`: "",
	} {
		recording := recordingWithRoles(t, "with-dependants", "5.0.0", keys)
		recording.Edit(t, "running settings", `("shared_buffers": \{[^}]*"pending_restart": )false`, "${1}true")
		recording.Answers["SQL 127.0.0.11"] = systemtest.Answer{Value: []byte(`{}`)}

		why, procedure, err := replay(recording).(*cluster).Outdated(t.Context(), "a")
		systemtest.Match(t, keys, fmt.Sprintf("%s | %s | %v", why, procedure, err), `.*shared_buffers.* \| `+want+` \| <nil>`)
	}
}

func TestSuccessorIsJudgedByWhatItsPromotionGivesIt(t *testing.T) {
	type edit struct{ subject, pattern, replacement string }
	var (
		readOnly   = edit{"equipment", `by_default": false`, `by_default": true`}
		altered    = edit{"equipment", `by_default": false`, `by_default": true, "altered_settings": ["default_transaction_read_only"]`}
		noCommand  = edit{"equipment", `archive_command or`, `x`}
		noArchive  = edit{"equipment", `setting archive_mode`, `x`}
		fewerRules = edit{"ordered", `host all all`, `host all postgres`}
		sameRules  = edit{"ordered", `"line": 3`, `"line": 2`}
	)
	const (
		readOnlyReplica = `"parameters_replica": {"default_transaction_read_only": "on"}`
		writingPrimary  = readOnlyReplica + `, "parameters_primary": {"default_transaction_read_only": "off"}`
		allRules        = `["# clients", "host all,replication all 127.0.0.0/8 trust"]`
		fewRules        = `["host replication all 127.0.0.0/8 trust"]`
		refused         = "no: b cannot take over from a: "
	)

	for _, c := range []struct {
		version, keys   string
		ofReplicas      edit
		want, unchecked string
	}{
		{"5.0.0", writingPrimary, readOnly, "yes", ""},
		{"5.0.0", readOnlyReplica, readOnly, "yes", "which default_transaction_read_only the successor has after its promotion"},
		{"5.0.0", writingPrimary, altered, refused + "it has default_transaction_read_only.*", ""},
		{"4.1.5", writingPrimary, readOnly, refused + "it has default_transaction_read_only.*", ""},
		{"5.0.0", `"parameters_primary": {"work_mem": 1}`, readOnly, refused + "it has default_transaction_read_only.*", ""},
		{"5.0.0", `"parameters_primary": {"archive_library": "x"}`, noCommand, "yes", ""},
		{"5.0.0", `"parameters_replica": {"archive_mode": "off"}`, noArchive, refused + "it lacks the setting archive_mode", ""},

		{"5.0.0", `"pg_hba_primary": ` + allRules, fewerRules, "yes", ""},
		{"4.1.5", `"pg_hba_primary": ` + allRules, fewerRules, refused + "it does not admit .*", ""},
		{"5.0.0", `"pg_hba_primary": ` + fewRules, sameRules, refused + "it does not admit .*", ""},
		{"5.0.0", `"pg_hba_primary": ["host all,replication all 127.0.0.0/8 cert"]`, sameRules, refused + "it does not admit .*", ""},
		{"5.0.0", `"parameters_primary": {"hba_file": "x"}, "pg_hba_primary": ` + allRules, fewerRules, refused + "it does not admit .*", ""},
		{"5.0.0", `"pg_hba_primary": ["include more.conf"]`, fewerRules, "yes", ".*pg_hba.conf after its promotion"},
		{"5.0.0", `"pg_hba": ` + allRules + `, "pg_hba_replica": ` + fewRules, fewerRules, "yes", ".*pg_hba.conf after its promotion"},
		{"5.0.0", `"pg_hba_replica": ` + fewRules, fewerRules, refused + "it does not admit .*", ""},
	} {
		recording := recordingWithRoles(t, "with-dependants", c.version, c.keys)
		recording.Edit(t, onReplicas+c.ofReplicas.subject, c.ofReplicas.pattern, c.ofReplicas.replacement)
		systemtest.Match(t, c.version+" with "+c.keys, mayStop(t, recording, "a"), c.want)

		effects, _ := replay(recording).MayStop(t.Context(), system.Question{Nodes: []string{"a"}})
		var questions []string
		for _, unchecked := range effects.Unchecked {
			questions = append(questions, unchecked.Question)
		}
		systemtest.Match(t, "unchecked with "+c.keys, strings.Join(questions, "; "), c.unchecked)
	}
}

func TestWhatBelongsToAnotherRoleIsNoLoss(t *testing.T) {
	const (
		bothReplicas = "SQL 127.0.0.1[23]"
		settingKeys  = `"parameters_primary": {"full_page_writes": true}`
		ruleKeys     = `"pg_hba_replica": ["host replication all all trust"]`
	)
	for _, c := range []struct{ version, keys, where, pattern, losses string }{
		{"5.0.0", ruleKeys, bothReplicas, "host all all", ""},
		{"5.0.0", ruleKeys, onB, "host all all", `the rule "host all all .*`},
		{"4.1.5", ruleKeys, bothReplicas, "host all all", `the rule "host all all .*`},
		{"5.0.0", ruleKeys, bothReplicas, "without errors", "a pg_hba.conf without errors"},
		{"5.0.0", settingKeys, bothReplicas, "host all all", `the rule "host all all .*`},
		{"5.0.0", `"pg_hba_replica": ["host all all 127.0.0.0/8 trust"]`, bothReplicas, "host all all", `the rule "host all all .*`},
	} {
		recording := recordingWithRoles(t, "with-consumers", c.version, c.keys)
		losses := lossesAfter(t, recording, "b", func() { recording.Edit(t, c.where, c.pattern, "x") })
		systemtest.Match(t, fmt.Sprint(c), losses, c.losses)
	}
}

func TestPromotedMemberLeads(t *testing.T) {
	recording := systemtest.Load(t, "4.1.5/healthy")
	recording.Edit(t, "/cluster", `"leader"`, `"promoted"`)
	systemtest.Match(t, "once it is a primary", mayStop(t, recording, "b"), "yes")

	recording.Edit(t, statusOfA, `"primary"`, `"replica"`)
	systemtest.Match(t, "before that", mayStop(t, recording, "b"), "no: a is listed as the leader, but is no primary")
}

func TestUnknownRoleIsNotTakenForAReplica(t *testing.T) {
	for _, page := range []string{"/cluster", statusOfC} {
		recording := systemtest.Load(t, "4.1.5/healthy")
		recording.Edit(t, page, `"role": "replica"`, `"role": "witness"`)

		systemtest.Match(t, page, mayStop(t, recording, "a"), `\?: Patroni gives . the role "witness", which tidal does not know`)
		if state := replay(recording).State(t.Context(), "c"); !system.IsUnknown(state.NotReady) {
			t.Errorf("%s: the state is %+v", page, state)
		}
		if _, _, err := replay(recording).(*cluster).Outdated(t.Context(), "c"); !strings.Contains(fmt.Sprint(err), "witness") {
			t.Errorf("%s: the settings were compared: %v", page, err)
		}
	}
}

func TestDefaultOfTheLockTableFollowsPatroniSincePostgreSQL19(t *testing.T) {
	const lowered = "No roll can lower max_locks_per_transaction from 128 to 64.*"
	for _, c := range []struct{ serverVersion, reason, want string }{
		{"180006", `{}`, lowered},
		{"190001", `{}`, ""},
		{"190001", `{"max_locks_per_transaction": {"old_value": "128", "new_value": "64"}}`, lowered},
	} {
		recording := systemtest.Load(t, "4.1.5/healthy")
		recording.Edit(t, "/patroni$", `"server_version": \d+`,
			`"pending_restart": true, "pending_restart_reason": `+c.reason+`, "server_version": `+c.serverVersion)
		recording.Answers["SQL 127.0.0.11"] = systemtest.Answer{Value: []byte(
			`{"max_connections": 100, "max_locks_per_transaction": 128, "max_wal_senders": 10, "max_worker_processes": 8}`)}

		_, procedure, err := replay(recording).(*cluster).Outdated(t.Context(), "a")
		systemtest.Match(t, fmt.Sprint(c), fmt.Sprint(procedure, "|", err), c.want+`\|<nil>`)
	}
}

func TestConfiguredRulesGetTheNamesOfThoseInPostgreSQL(t *testing.T) {
	for line, want := range map[string][]string{
		"local all postgres ident map=x":           {"local all postgres: peer"},
		"host a,b +c 10.1.0.0/16 md5 # old":        {"host a +c 10.1.0.0 255.255.0.0: md5", "host b +c 10.1.0.0 255.255.0.0: md5"},
		"hostssl all x,y 10.0.0.1 255.0.0.0 cert":  {"hostssl all x 10.0.0.1 255.0.0.0: cert", "hostssl all y 10.0.0.1 255.0.0.0: cert"},
		"host all all fd00::/16 reject":            {"host all all fd00:: ffff:: reject: reject"},
		`host all all .example ldap ldapurl="a b"`: {"host all all .example: ldap"},
		`host "my db" all all trust`:               nil,
		"host all @admins all trust":               nil,
		"host a, b all all trust":                  nil,
		"host all all 10.0.0.0/8":                  nil,
		"hostquic all all all trust":               nil,
	} {
		rules, err := parseConfiguredHostRules([]string{line})

		var got []string
		for _, rule := range rules {
			got = append(got, strings.Split(rule.Name, `"`)[1]+": "+rule.Method)
		}
		if !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%s gives %q: %v", line, got, err)
		}
	}
}

func FuzzConfiguredHostRule(f *testing.F) {
	f.Add("host a,b all 10.0.0.1 255.0.0.0 md5 # old")
	f.Fuzz(func(t *testing.T, line string) {
		rules, _ := parseConfiguredHostRules([]string{line})
		if slices.ContainsFunc(rules, func(rule numberedHostRule) bool { return rule.hasError() || rule.Method == "" }) {
			t.Errorf("%q gives %+v", line, rules)
		}
	})
}
