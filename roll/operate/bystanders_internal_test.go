package operate

import (
	"context"
	"strings"
	"testing"

	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/recipe/probed"
)

// staleCluster has one member that its recipe lacks.
type staleCluster struct {
	cluster // The tests call none of its methods.

	host string
}

func (c staleCluster) checkBystanders(ctx context.Context, rebooted []clusterview.Node) []checks.Check {
	return judgeUnlisted(ctx, contexts.Target{Name: "cache"}, []probed.Member{{Name: "g", Host: c.host}}, rebooted)
}

func TestUnlistedMemberBlocksOnlyTheRebootOfItsMachine(t *testing.T) {
	for _, test := range []struct {
		memberHost, rebooted string
		level                checks.Level
		detail               string
	}{
		{"192.0.2.1", "admin@192.0.2.1", checks.Block, "would also stop the member g at 192.0.2.1"},
		{"::ffff:192.0.2.1", "https://192.0.2.1:8433", checks.Block, "would also stop"},
		{"192.0.2.2", "192.0.2.1", checks.Warn, "neither restarts it"},
		{"", "192.0.2.1", checks.Warn, "whose host is unknown, so a reboot may stop it"},
	} {
		check := staleCluster{host: test.memberHost}.checkBystanders(t.Context(), []clusterview.Node{{ID: "a", Address: test.rebooted}})[0]
		if check.Level != test.level || !strings.Contains(check.Detail, test.detail) {
			t.Errorf("%+v: %+v", test, check)
		}
	}
}

func TestUnlistedMembersAreSoughtAgainBeforeEachReboot(t *testing.T) {
	runner := &roll.Runner{
		Plan:      &plans.Plan{Options: plans.Options{Driver: clusterview.KindGeneric, Preset: plans.PresetPatch, SharesHosts: []string{"etcd"}}},
		Procedure: roll.Procedure{Safe: func(context.Context, []clusterview.Node) checks.Check { return checks.Check{Name: "safe"} }},
	}
	session := &Session{cluster: staleCluster{host: "192.0.2.1"}}
	session.checkBystandersBeforeEachReboot(runner, map[string]cluster{"etcd": staleCluster{host: "192.0.2.2"}})

	for host, want := range map[string]string{"192.0.2.1": "unlisted", "192.0.2.2": "etcd/unlisted", "192.0.2.3": "safe"} {
		if check := runner.Safe(t.Context(), []clusterview.Node{{ID: "a", Address: host}}); check.Name != want {
			t.Errorf("%s: got %+v, want the check %s", host, check, want)
		}
	}
}

func TestUnlistedMemberRefusesOnlyARollOfTheWholeCluster(t *testing.T) {
	for _, test := range []struct {
		options plans.Options
		level   checks.Level
	}{
		{plans.Options{}, checks.Block},
		{plans.Options{Skip: []string{"a"}}, checks.Block},
		{plans.Options{Only: []string{"a"}}, checks.Warn},
		{plans.Options{Certificates: "certs"}, checks.Warn},
	} {
		results := refuseIncompleteRoll(&test.options, staleCluster{host: "192.0.2.2"}.checkBystanders(t.Context(), nil))
		if results[0].Level != test.level {
			t.Errorf("%+v: %+v", test.options, results)
		}
	}
}
