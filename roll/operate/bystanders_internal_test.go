package operate

import (
	"context"
	"strings"
	"testing"

	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/probed"
)

// staleCluster has one member that its recipe lacks.
type staleCluster struct {
	cluster // The tests call none of its methods.

	host string
}

func (c staleCluster) checkBystanders(ctx context.Context, rebooted []roll.Node) []roll.Check {
	return judgeUnlisted(ctx, contexts.Target{Name: "cache"}, []probed.Member{{Name: "g", Host: c.host}}, rebooted)
}

func TestUnlistedMemberBlocksOnlyTheRebootOfItsMachine(t *testing.T) {
	for _, test := range []struct {
		memberHost, rebooted string
		level                roll.Level
		detail               string
	}{
		{"192.0.2.1", "admin@192.0.2.1", roll.Block, "would also stop the member g at 192.0.2.1"},
		{"::ffff:192.0.2.1", "https://192.0.2.1:8433", roll.Block, "would also stop"},
		{"192.0.2.2", "192.0.2.1", roll.Warn, "neither restarts it"},
		{"", "192.0.2.1", roll.Warn, "whose host is unknown, so a reboot may stop it"},
	} {
		check := staleCluster{host: test.memberHost}.checkBystanders(t.Context(), []roll.Node{{ID: "a", Address: test.rebooted}})[0]
		if check.Level != test.level || !strings.Contains(check.Detail, test.detail) {
			t.Errorf("%+v: %+v", test, check)
		}
	}
}

func TestUnlistedMembersAreSoughtAgainBeforeEachReboot(t *testing.T) {
	runner := &roll.Runner{
		Plan:      &roll.Plan{Options: roll.Options{Driver: roll.KindGeneric, Preset: roll.PresetPatch, SharesHosts: []string{"etcd"}}},
		Procedure: roll.Procedure{Safe: func(context.Context, []roll.Node) roll.Check { return roll.Check{Name: "safe"} }},
	}
	session := &Session{cluster: staleCluster{host: "192.0.2.1"}}
	session.checkBystandersBeforeEachReboot(runner, map[string]cluster{"etcd": staleCluster{host: "192.0.2.2"}})

	for host, want := range map[string]string{"192.0.2.1": "unlisted", "192.0.2.2": "etcd/unlisted", "192.0.2.3": "safe"} {
		if check := runner.Safe(t.Context(), []roll.Node{{ID: "a", Address: host}}); check.Name != want {
			t.Errorf("%s: got %+v, want the check %s", host, check, want)
		}
	}
}

func TestUnlistedMemberRefusesOnlyARollOfTheWholeCluster(t *testing.T) {
	for _, test := range []struct {
		options roll.Options
		level   roll.Level
	}{
		{roll.Options{}, roll.Block},
		{roll.Options{Skip: []string{"a"}}, roll.Block},
		{roll.Options{Only: []string{"a"}}, roll.Warn},
		{roll.Options{Certificates: "certs"}, roll.Warn},
	} {
		checks := refuseIncompleteRoll(&test.options, staleCluster{host: "192.0.2.2"}.checkBystanders(t.Context(), nil))
		if checks[0].Level != test.level {
			t.Errorf("%+v: %+v", test.options, checks)
		}
	}
}
