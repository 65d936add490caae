package roll_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/preflight"
)

func TestUnitMustExistAndBeEnabledForAReboot(t *testing.T) {
	for _, tc := range []struct {
		preset    string
		show      string
		isEnabled string
		want      checks.Level
	}{
		{plans.PresetReboot, "echo loaded", "echo enabled; echo enabled", checks.OK},
		{plans.PresetReboot, "echo loaded", "echo disabled; echo enabled", checks.OK},
		{plans.PresetReboot, "echo loaded", "echo disabled; echo disabled; exit 1", checks.Block},
		{plans.PresetPatch, "echo loaded", "echo enabled-runtime; exit 1", checks.Block},
		{plans.PresetPatch, "echo loaded", "exit 255", checks.Warn},
		{plans.PresetSystemd, "echo loaded", "echo disabled; exit 1", checks.OK},
		{plans.PresetSystemd, "echo not-found", "exit 1", checks.Block},
		{plans.PresetSystemd, "exit 255", "exit 255", checks.Warn},
	} {
		onlySSH(t, "case $* in *LoadState*) "+tc.show+";; *is-enabled*) "+tc.isEnabled+";; esac")
		driver := roll.Exec{Preset: tc.preset}
		results := preflight.CheckUnit(t.Context(), &driver, []clusterview.Node{{ID: "b", Address: "https://b.invalid:8433"}})
		if len(results) != 1 || results[0].Level != tc.want {
			t.Errorf("%+v: the checks are %+v", tc, results)
		}
	}
}

func TestPatchWaitsWhileAptsDailyJobHoldsThePackageLists(t *testing.T) {
	const locked = "echo 'E: Could not get lock /var/lib/apt/lists/lock. It is held by process 7 (apt-get)' >&2; exit 100"
	for script, want := range map[string]string{
		`[ -e "$0.tried" ] && exit 42; : >"$0.tried"; ` + locked: "the patch: exit status 42",
		locked: "It is held by process 7",
	} {
		onlySSH(t, script)
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			s.nodeLocked("b").Address = "https://b.invalid:8433"
			_, err := s.run(t, plans.Options{Only: []string{"b"}}, func(r *roll.Runner) {
				r.Driver = &roll.Exec{Preset: plans.PresetPatch, Cluster: s, Limit: time.Minute}
			})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("the roll ends with %v, want %q", err, want)
			}
		})
	}
}
