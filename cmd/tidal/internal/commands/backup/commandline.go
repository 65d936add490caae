package backup

import (
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/shelltext"
)

// commandLine is a command of `tidal backup` for a hint. It begins as the command that the user gave,
// so that the hint has the same cluster, bucket and keys, and works as it is printed.
type commandLine struct {
	command   string
	arguments []string
	flags     map[string][]string // a switch has no values
}

func commandLineOf(c *cli.Context) commandLine {
	l := commandLine{command: c.Command.Name, arguments: c.Args().Slice(), flags: map[string][]string{}}
	for _, flag := range c.Command.Flags {
		name := flag.Names()[0]
		if !c.IsSet(name) {
			continue
		}
		switch flag.(type) {
		case *cli.BoolFlag:
			if c.Bool(name) {
				l.flags[name] = nil
			}
		case *cli.StringSliceFlag:
			l.flags[name] = c.StringSlice(name)
		default:
			l.flags[name] = []string{c.String(name)}
		}
	}
	return l
}

// with returns the line with other values of a flag, or with a switch.
func (l commandLine) with(flag string, values ...string) commandLine {
	l.flags = maps.Clone(l.flags)
	l.flags[flag] = values
	return l
}

// forCommand returns the line of status, verify or list for the same archive or backup.
func (l commandLine) forCommand(command string) commandLine {
	l.command = command
	l.arguments = l.arguments[len(l.arguments)-1:] // the last file of a chain has all tables
	l.flags = maps.Clone(l.flags)
	maps.DeleteFunc(l.flags, func(name string, _ []string) bool {
		if name == "identity" {
			return command == "status"
		}
		return name != "s3-endpoint" && name != "instance-credentials"
	})
	return l
}

// String returns the line for a shell.
func (l commandLine) String() string {
	words := []string{"tidal", "backup", l.command}
	for _, argument := range l.arguments {
		if argument != "-" && strings.HasPrefix(argument, "-") {
			argument = "./" + argument
		}
		words = append(words, shelltext.Quote(argument))
	}
	for _, name := range slices.Sorted(maps.Keys(l.flags)) {
		if len(l.flags[name]) == 0 {
			words = append(words, "--"+name)
		}
		for _, value := range l.flags[name] {
			words = append(words, "--"+name, shelltext.Quote(value))
		}
	}
	return strings.Join(words, " ")
}
