package roll

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/urfave/cli/v2"

	"tidal/roll/operate"
)

func TestEachFlagSetsOnlyItsOwnFieldOfTheRequest(t *testing.T) {
	for line, want := range map[string]operate.Request{
		"":                          {},
		"--only a":                  {Only: []string{"a"}},
		"--skip a":                  {Skip: []string{"a"}},
		"--max-unavailable 2":       {MaxUnavailable: new(2)},
		"--by-zone":                 {ByZone: new(true)},
		"--pause-after 2":           {PauseAfter: new(2)},
		"--max-refusals 2":          {MaxRefusals: new(uint64(2))},
		"--settle 1h":               {Settle: new("1h")},
		"--stall 1h":                {Stall: new("1h")},
		"--allow-unavailable":       {AllowUnavailable: new(true)},
		"--allow-unavailable=false": {AllowUnavailable: new(false)},
		"--allow-config-change":     {AllowConfigChange: new(true)},
		"--change maxmemory":        {Changes: []string{"maxmemory"}},
		"--upgrade-to v1.0.0":       {UpgradeTo: "v1.0.0"},
		"--binary new":              {BinaryFile: new("new")},
		"--driver exec":             {Driver: new("exec")},
		"--command true":            {Command: new("true")},
		"--if true":                 {If: new("true")},
		"--stop-unchecked nats":     {StopUnchecked: []string{"nats"}},
		"--disposable CACHE":        {Disposable: []string{"CACHE"}},
		"--shares-hosts pg":         {SharesHosts: []string{"pg"}},
		"--hook-before true":        {HookBefore: new("true")},
		"--hook-after true":         {HookAfter: new("true")},
		"--trial 1h":                {Trial: new("1h")},
		"--rollback-on-failure":     {RollbackOnFailure: true},
	} {
		var got operate.Request
		flags := &rollFlags{}
		program := &cli.App{HideHelp: true, HelpName: "tidal roll", Flags: slices.Concat(planFlags(flags), upgradeFlags(flags))}
		program.Action = func(c *cli.Context) error {
			got = requestOf(c, flags)
			return nil
		}
		if err := program.RunContext(t.Context(), strings.Fields("roll "+line)); err != nil {
			t.Fatalf("%s: %v", line, err)
		}

		want.Origin = "tidal roll"
		if difference := cmp.Diff(want, got, cmpopts.EquateEmpty()); difference != "" {
			t.Errorf("%s: %s", line, difference)
		}
	}
}
