package roll_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll"
	"tidal/roll/preflight"
)

func TestUnitMustExistAndBeEnabledForAReboot(t *testing.T) {
	for _, tc := range []struct {
		preset    string
		show      string
		isEnabled string
		want      roll.Level
	}{
		{roll.PresetReboot, "echo loaded", "echo enabled; echo enabled", roll.OK},
		{roll.PresetReboot, "echo loaded", "echo disabled; echo enabled", roll.OK},
		{roll.PresetReboot, "echo loaded", "echo disabled; echo disabled; exit 1", roll.Block},
		{roll.PresetPatch, "echo loaded", "echo enabled-runtime; exit 1", roll.Block},
		{roll.PresetPatch, "echo loaded", "exit 255", roll.Warn},
		{roll.PresetSystemd, "echo loaded", "echo disabled; exit 1", roll.OK},
		{roll.PresetSystemd, "echo not-found", "exit 1", roll.Block},
		{roll.PresetSystemd, "exit 255", "exit 255", roll.Warn},
	} {
		onlySSH(t, "case $* in *LoadState*) "+tc.show+";; *is-enabled*) "+tc.isEnabled+";; esac")
		driver := roll.Exec{Preset: tc.preset}
		checks := preflight.CheckUnit(t.Context(), &driver, []roll.Node{{ID: "b", Address: "https://b.invalid:8433"}})
		if len(checks) != 1 || checks[0].Level != tc.want {
			t.Errorf("%+v: the checks are %+v", tc, checks)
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
			_, err := s.run(t, roll.Options{Only: []string{"b"}}, func(r *roll.Runner) {
				r.Driver = &roll.Exec{Preset: roll.PresetPatch, Cluster: s, Limit: time.Minute}
			})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("the roll ends with %v, want %q", err, want)
			}
		})
	}
}
