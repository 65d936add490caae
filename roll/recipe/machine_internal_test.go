package recipe

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestProfileLogsInOnlyAsTheRollWould(t *testing.T) {
	// This ssh only tells how it was called.
	programs := t.TempDir()
	calls := filepath.Join(programs, "calls")
	if err := os.WriteFile(filepath.Join(programs, "ssh"), []byte("#!/bin/sh\necho \"$*\" >"+calls), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", programs)

	cases := []struct{ restart, preset, wantedLogin string }{
		{"{ssh} sudo -n systemctl restart {unit}", "", "-l admin a.invalid systemctl show"},
		{"{ssh} docker restart db", "", ""},
		{"restart {node}", "", ""},
		{"restart {node}", plans.PresetReboot, "-- a.invalid systemctl show"},
	}
	for _, c := range cases {
		_ = os.Remove(calls) // The former case may have made no call.
		settings := patroniSettings()
		settings.Restart = c.restart
		settings.Nodes["a"]["host"] = "a.invalid"
		settings.Values = map[string]any{"ssh": "ssh -l admin {host}", "unit": "db"}

		cluster, _ := withFakeSystem(t, settings)
		p, nodes := planOf(t, cluster, plans.Options{Driver: clusterview.KindGeneric, Preset: c.preset})
		cluster.CheckSafeInPlan(t.Context(), p, nodes)
		_, _ = cluster.machineOf("a").SettingThatErases(t.Context(), "/tmp")

		called, _ := os.ReadFile(calls)
		asksAboutUnit := strings.Contains(string(called), c.wantedLogin) && strings.HasSuffix(string(called), " db\n")
		if asksAboutUnit != (c.wantedLogin != "") {
			t.Errorf("%+v: ssh was called with %q", c, called)
		}
	}
}
