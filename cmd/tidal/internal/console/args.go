package console

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/kit/fault"
)

// Args returns the arguments of a command, given their names: "TABLE" is required and
// "[VALUE]" is optional. A wrong number is a usage error.
func Args(c *cli.Context, names ...string) ([]string, error) {
	got := c.Args().Slice()
	for i, n := range names {
		if i >= len(got) && !strings.HasPrefix(n, "[") {
			return nil, fault.WithHint(fault.Usagef("%s: argument %s is missing", c.Command.HelpName, n),
				strings.TrimSpace("usage: "+c.Command.HelpName+" "+strings.Join(names, " ")))
		}
	}
	if len(got) > len(names) {
		hint := strings.TrimSpace("usage: " + c.Command.HelpName + " " + strings.Join(names, " "))
		if usage, _, _ := strings.Cut(c.Command.UsageText, "\n"); len(names) == 0 && usage != "" {
			hint = "usage: " + usage // The argument may be meant for one of its flags.
		}
		if slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(n, "VALUE") }) {
			hint += "; quote a value that contains spaces"
		}
		return nil, fault.WithHint(fault.Usagef("%s: unexpected argument %q", c.Command.HelpName, got[len(names)]), hint)
	}
	for i, n := range names {
		if i < len(got) && got[i] == "" && isFile(n) {
			return nil, emptyArgument(c, n)
		}
	}
	return got, nil
}

// isFile reports whether an argument of that name is the path of a file.
func isFile(name string) bool {
	return name == "CERT" || strings.HasPrefix(name, "FILE")
}

// RefuseEmptyArgs returns a usage error if an argument is empty. The error calls the argument name.
func RefuseEmptyArgs(c *cli.Context, name string) error {
	if slices.Contains(c.Args().Slice(), "") {
		return emptyArgument(c, name)
	}
	return nil
}

func emptyArgument(c *cli.Context, name string) error {
	return fault.Usagef("%s: argument %s is empty", c.Command.HelpName, name)
}

// NamesOf returns the names of a flag. Flag.Names takes ten times as long, and each run needs
// the names of all flags.
func NamesOf(f cli.Flag) []string {
	switch f := f.(type) {
	case *cli.StringFlag:
		return append([]string{f.Name}, f.Aliases...)
	case *cli.StringSliceFlag:
		return append([]string{f.Name}, f.Aliases...)
	case *cli.BoolFlag:
		return append([]string{f.Name}, f.Aliases...)
	case *cli.IntFlag:
		return append([]string{f.Name}, f.Aliases...)
	}
	return f.Names()
}

// FlagNames returns the names and aliases of the flags.
func FlagNames(flags []cli.Flag) []string {
	var out []string
	for _, f := range flags {
		out = append(out, NamesOf(f)...)
	}
	return out
}

// TableArgs is ArgsOf for a command whose first argument is the name of a table.
func TableArgs(c *cli.Context, names ...string) ([]string, error) {
	args, err := Args(c, names...)
	if err != nil {
		return nil, err
	}
	return args, fault.WithCode(fault.Usage, api.CheckTable(args[0]))
}
