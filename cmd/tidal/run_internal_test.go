package main

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

func TestParseFindsCommandOrExplainsError(t *testing.T) {
	root := &cli.App{Name: "tidal", Commands: []*cli.Command{
		{Name: "top", Aliases: []string{"t"}, Flags: []cli.Flag{&cli.BoolFlag{Name: "once"}, console.OutputFlag()}},
		{Name: "rows", Subcommands: []*cli.Command{
			{Name: "put", Flags: []cli.Flag{&cli.StringFlag{Name: "cluster"}, &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}}, console.OutputFlag()}},
			{Name: "get", Flags: []cli.Flag{console.OutputFlag()}},
		}},
		{Name: "version"},
	}}
	tests := []struct{ line, want string }{
		{"", "tidal"},
		{"top", "tidal top"},
		{"t --once", "tidal top --once"},
		{"rows put a b -o json", "tidal rows put -o json -- a b"},
		{"rows put -o json a b", "tidal rows put -o json -- a b"},
		{"rows -o json put a b", "tidal rows put -o json -- a b"},
		{"-o json rows put a b", "tidal rows put -o json -- a b"},
		{"rows put a -y b --cluster x c", "tidal rows put -y --cluster x -- a b c"},
		{"rows put --output=json a", "tidal rows put --output=json -- a"},
		{"rows put -output json a", "tidal rows put -output json -- a"},
		{"rows put --yes=false a", "tidal rows put --yes=false -- a"},
		{"rows put --cluster=-x a", "tidal rows put --cluster=-x -- a"},
		{"rows put a -", "tidal rows put -- a -"},
		{"rows put --cluster - a", "tidal rows put --cluster - -- a"},
		{"rows put a -- -5", "tidal rows put -- a -5"},
		{"rows put -- -o json", "tidal rows put -- -o json"},
		{"rows put -- a -- b", "tidal rows put -- a -- b"},
		{"rows put get get", "tidal rows put -- get get"},
		{"rows put help", "tidal rows put -- help"},
		{"--help", "tidal --help"},
		{"help", "tidal --help"},
		{"help rows put", "tidal rows put --help"},
		{"rows --help", "tidal rows --help"},
		{"rows put a -h", "tidal rows put --help"},
		{"--version", "tidal version"},
		// The errors.
		{"rows put -5", "unknown flag -5"},
		{"rows put --clutser x", "unknown flag --clutser"},
		{"rows get --cluster x", "unknown flag --cluster"},
		{"rows put a --cluster", "flag --cluster needs a value"},
		{"rows put --output= a", "flag --output of `tidal rows put` has an empty value"},
		{"rows put --cluster --yes a", "flag --cluster needs a value"},
		{"rows put --cluster -- a", "flag --cluster needs a value"},
		{"rows", "`tidal rows` needs one of the commands put, get"},
		{"rows pet a", "no command `tidal rows pet`"},
		{"row", "no command `tidal row`"},
		{"help row", "no command `tidal row`"},
		{"-x", "unknown flag -x"},
		{"--", "tidal"},
	}
	for _, tt := range tests {
		t.Run(tt.line, func(t *testing.T) {
			l, err := parse(root, strings.Fields(tt.line))
			if err != nil {
				if fault.CodeOf(err) != fault.Usage {
					t.Errorf("code %d, want %d", fault.CodeOf(err), fault.Usage)
				}
				if contexts.HintOf(err) == "" {
					t.Errorf("no hint with %q", err)
				}
				if !strings.Contains(err.Error(), tt.want) {
					t.Errorf("got  %v\nwant %s", err, tt.want)
				}
				return
			}
			got := strings.Join(l.words(root), " ")
			if l.help {
				got = l.called(root.Name) + " --help"
			}
			if got != tt.want {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}

// This test checks the assumptions of parse: a flag takes a value in every command
// or in none, and no command has two flags of one name.
func TestFlagTakesAValueInAllCommandsOrNone(t *testing.T) {
	takesValue := map[string]bool{}
	var walk func(string, []*cli.Command)
	walk = func(parent string, commands []*cli.Command) {
		for _, c := range commands {
			name := parent + " " + c.Name
			seen := map[string]bool{}
			for _, f := range c.Flags {
				_, isBool := f.(*cli.BoolFlag)
				for _, n := range f.Names() {
					if was, ok := takesValue[n]; ok && was == isBool {
						t.Errorf("%s: flag %s takes a value here and not elsewhere, or the other way round", name, n)
					}
					takesValue[n] = !isBool
					if seen[n] {
						t.Errorf("%s: flag %s is there twice", name, n)
					}
					seen[n] = true
				}
				if d, ok := f.(cli.DocGenerationFlag); ok && d.GetUsage() == "" {
					t.Errorf("%s: flag %v says nothing about itself", name, f.Names())
				}
			}
			if c.Usage == "" {
				t.Errorf("%s says nothing about itself", name)
			}
			if c.Action == nil && len(c.Flags) > 0 {
				t.Errorf("%s has flags and does nothing; flags belong to the commands that run", name)
			}
			walk(name, c.Subcommands)
		}
	}
	walk("tidal", (&app{}).commands())
}

func TestPanicExitsAsInternalError(t *testing.T) {
	var stderr bytes.Buffer
	code := run(t.Context(), []string{"tidal", "version"}, nil, panicking{}, &stderr, os.LookupEnv)
	if code != int(fault.Internal) || !strings.Contains(stderr.String(), "internal error: no paper") {
		t.Errorf("code %d, stderr %s", code, stderr.String())
	}
}

type panicking struct{}

func (panicking) Write([]byte) (int, error) { panic("no paper") }
