package operate

import (
	"testing"

	"tidal/roll/plans"
)

func TestCommandOfARollThatBeganOnOldNodesIsNotResumed(t *testing.T) {
	for name, test := range map[string]struct {
		options   plans.Options
		version   string
		isRefused bool
	}{
		"an old command":          {options: plans.Options{Command: "reboot"}, version: "v0.5.0", isRefused: true},
		"an old, named preset":    {options: plans.Options{Command: "reboot", Preset: plans.PresetReboot}, version: "v0.7.0"},
		"an old restart in place": {version: "v0.5.0"},
		"a recent command":        {options: plans.Options{Command: "reboot"}, version: "v0.8.0"},
	} {
		plan := &plans.Plan{Options: test.options, Nodes: []plans.Planned{{Node: "a", Version: "v0.8.0"}, {Node: "b", Version: test.version}}}
		if err := (storeCluster{}).checkResume(1, plan); (err != nil) != test.isRefused {
			t.Errorf("%s: the error is %v", name, err)
		}
	}
}
