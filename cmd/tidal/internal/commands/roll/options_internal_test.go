package roll

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/roll"
)

// parseOptions returns the options that result from a command line and the operator's file.
func parseOptions(t *testing.T, line string, file shell.RollDefaults) roll.Options {
	t.Helper()
	var options roll.Options
	var target shell.Target
	target.Roll = file
	flags := &rollFlags{}
	program := &cli.App{HideHelp: true, Flags: planFlags(flags)}
	program.Action = func(c *cli.Context) (err error) {
		options, err = optionsOf(c, flags, target)
		return err
	}
	if err := program.RunContext(t.Context(), strings.Fields("roll "+line)); err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	return options
}

func TestEachFlagChangesOnlyItsOwnOption(t *testing.T) {
	for line, change := range map[string]func(*roll.Options){
		"--only a":              func(o *roll.Options) { o.Only = []string{"a"} },
		"--skip a":              func(o *roll.Options) { o.Skip = []string{"a"} },
		"--max-unavailable 2":   func(o *roll.Options) { o.MaxUnavailable = 2 },
		"--pause-after 2":       func(o *roll.Options) { o.PauseAfter = 2 },
		"--max-refusals 2":      func(o *roll.Options) { o.MaxRefusals = 2 },
		"--settle 1h":           func(o *roll.Options) { o.Settle = time.Hour },
		"--stall 1h":            func(o *roll.Options) { o.Stall = time.Hour },
		"--allow-unavailable":   func(o *roll.Options) { o.AllowUnavailable = true },
		"--allow-config-change": func(o *roll.Options) { o.AllowConfigChange = true },
		"--upgrade-to v1.0.0":   func(o *roll.Options) { o.Version = "v1.0.0" },
		"--if true":             func(o *roll.Options) { o.If = "true" },
		"--hook-before true":    func(o *roll.Options) { o.HookBefore = "true" },
		"--hook-after true":     func(o *roll.Options) { o.HookAfter = "true" },
	} {
		want := parseOptions(t, "", shell.RollDefaults{})
		change(&want)
		if got := parseOptions(t, line, shell.RollDefaults{}); !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %+v\nwant %+v", line, got, want)
		}
	}
}

func TestKeysOfTheOperatorsFileActLikeTheirFlags(t *testing.T) {
	for line, file := range map[string]shell.RollDefaults{
		"--driver exec --command true":  {Driver: roll.DriverExec, Command: "true"},
		"--max-unavailable 2 --by-zone": {MaxUnavailable: 2, ByZone: true},
		"--pause-after 2":               {PauseAfter: 2},
		"--max-refusals 2":              {MaxRefusals: 2},
		"--settle 1h":                   {Settle: "1h"},
		"--stall 1h":                    {Stall: "1h"},
		"--allow-unavailable":           {AllowUnavailable: true},
		"--hook-before true":            {HookBefore: "true"},
		"--hook-after true":             {HookAfter: "true"},
	} {
		want := parseOptions(t, line, shell.RollDefaults{})
		if got := parseOptions(t, "", file); !reflect.DeepEqual(got, want) {
			t.Errorf("the keys for %s:\n got %+v\nwant %+v", line, got, want)
		}
	}
}

func TestInitRefusesToRebootAStatefulSet(t *testing.T) {
	a := &app{shell.App{Stdout: t.Output(), Stderr: t.Output()}}
	program := &cli.App{Commands: []*cli.Command{a.initCommand()}}
	const line = "roll init --profile etcd --node db-0=127.0.0.1 --statefulset db --kube-context test --command reboot-ssh"
	err := program.RunContext(t.Context(), strings.Fields(line))
	if err == nil || !strings.Contains(err.Error(), "exclude each other") {
		t.Errorf("got %v, want an error about the conflicting flags", err)
	}
}
