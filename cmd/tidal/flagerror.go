package main

import (
	"regexp"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/fault"
)

// flagError rewords an error of the flag library for the user.
func flagError(c *cli.Context, err error) error {
	m := regexp.MustCompile(`^(?:Incorrect Usage: )?invalid (?:boolean )?value "(.*)" for (?:flag )?-+([a-z-]+): `).FindStringSubmatch(err.Error())
	if m == nil {
		return fault.Usagef("%s: %w", c.Command.HelpName, err)
	}
	value := m[1]
	name := m[2]
	return fault.WithHint(fault.Usagef("%s: %s: %q is not %s", c.Command.HelpName, dashed(name), value, flagType(c.Command.Flags, name)),
		"`"+c.Command.HelpName+" --help` lists the flags and their values")
}

// flagType describes the type of a flag's value.
func flagType(flags []cli.Flag, name string) string {
	for _, f := range flags {
		for _, n := range f.Names() {
			if n != name {
				continue
			}
			switch f.(type) {
			case *cli.IntFlag, *cli.Int64Flag:
				return "a whole number"
			case *cli.UintFlag, *cli.Uint64Flag:
				return "a whole number of 0 or more"
			case *cli.Float64Flag:
				return "a number"
			case *cli.BoolFlag:
				return "true or false"
			}
		}
	}
	return "a valid value"
}
