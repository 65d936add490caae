package top

import (
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/tui"
)

// --ascii applies in a UTF-8 locale too.
func TestTopASCIIFlagOverridesUTF8Locale(t *testing.T) {
	a := &app{}
	a.Env = func(name string) (string, bool) {
		if name == "LANG" {
			return "C.UTF-8", true
		}
		return "", false
	}
	for _, ascii := range []bool{false, true} {
		var o tui.Options
		flags := &topFlags{}
		top := &cli.Command{Name: "top", Flags: flags.definitions()}
		top.Action = func(c *cli.Context) (err error) {
			o, err = a.topOptions(c, flags)
			return err
		}
		words := []string{"tidal", "top"}
		if ascii {
			words = append(words, "--ascii")
		}
		if err := (&cli.App{Commands: []*cli.Command{top}}).RunContext(t.Context(), words); err != nil {
			t.Fatal(err)
		}
		a.detectTerminal(&o)
		if o.ASCII != ascii {
			t.Errorf("%v: ASCII is %t", words, o.ASCII)
		}
	}
}

func TestOnlyALightBackgroundSelectsTheLightTheme(t *testing.T) {
	for colours, want := range map[string]string{"0;15": "light", "0;default;7": "light", "15;0": "auto", "15;default": "auto"} {
		a := &app{}
		a.Env = func(name string) (string, bool) {
			if name == "COLORFGBG" {
				return colours, true
			}
			return "", false
		}
		o := tui.Options{Theme: "auto"}
		a.detectTerminal(&o)
		if o.Theme != want {
			t.Errorf("COLORFGBG=%s selects the theme %s, want %s", colours, o.Theme, want)
		}
	}
}

func TestReadOnlyFlagReachesTheScreen(t *testing.T) {
	flags := &topFlags{}
	program := &cli.App{Flags: flags.definitions()}
	program.Action = func(c *cli.Context) error {
		options, err := (&topApp{}).topOptions(c, flags)
		if !options.ReadOnly {
			t.Error("the screen may change the cluster despite --read-only")
		}
		return err
	}
	if err := program.RunContext(t.Context(), []string{"top", "--read-only"}); err != nil {
		t.Fatal(err)
	}
}
