package main

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/lock"
	"tidal/cmd/tidal/internal/console"
	"tidal/node/config"
	"tidal/node/kit/fault"
)

// The flag package stops at the first argument, so it would take the flag in `rows put t k -o
// json` for an argument. This file reorders the command line, which allows flags anywhere.

// commandLine is a parsed command line.
type commandLine struct {
	path  []*cli.Command // from the first command to the one that runs
	flags []string       // with their values, as written
	names []string       // of the flags, without dashes
	empty []string       // names of the flags with an empty value
	args  []string
	help  bool

	// hasSeparator is set if the line has "--". argsBeforeSeparator then counts the args that precede it.
	hasSeparator        bool
	argsBeforeSeparator int

	// beginsWithFlagValue is set if the first argument follows a flag that no command has, and so may be its value. An
	// example is prod in `tidal roll --context prod`.
	beginsWithFlagValue bool
}

// parse parses the words after the program's name. Its errors are usage errors.
func parse(app *cli.App, words []string) (commandLine, error) {
	var l commandLine
	takesValue := flagArity(app.Commands)
	commands := app.Commands
	for i := 0; i < len(words); i++ {
		w := words[i]
		switch {
		case l.hasSeparator:
			l.args = append(l.args, w)
		case w == "--":
			l.hasSeparator = true
			l.argsBeforeSeparator = len(l.args)
		case w == "-h" || w == "--help" || (w == "help" && len(l.path) == 0 && len(l.args) == 0):
			l.help = true
		case w == "--version" && len(l.path) == 0:
			// Scripts expect this flag, since most programs have it.
			l.path = append(l.path, find(commands, "version"))
		case len(w) > 1 && w[0] == '-':
			n, err := l.addFlag(words[i:], takesValue)
			if err != nil {
				return l, err
			}
			i += n - 1
		default:
			c := find(commands, w)
			if c == nil && len(l.args) == 0 && i > 0 {
				l.beginsWithFlagValue = isUnknownFlag(words[i-1], takesValue)
			}
			if c == nil || len(l.args) > 0 {
				l.args = append(l.args, w)
				continue
			}
			l.path = append(l.path, c)
			commands = c.Subcommands
		}
	}
	return l, l.check(app)
}

// isUnknownFlag reports whether a word is a flag that no command has, and may be followed by a value.
func isUnknownFlag(word string, takesValue map[string]bool) bool {
	name := strings.TrimLeft(word, "-")
	_, isKnown := takesValue[name]
	isHelp := name == "h" || name == "help"
	return name != word && !isKnown && !isHelp && !strings.Contains(name, "=")
}

// addFlag consumes the first flag of words with its value, and returns the number of words consumed.
func (l *commandLine) addFlag(words []string, takesValue map[string]bool) (int, error) {
	name, value, assigned := strings.Cut(strings.TrimLeft(words[0], "-"), "=")
	l.names = append(l.names, name)
	if !takesValue[name] || assigned {
		l.flags = append(l.flags, words[0])
		if takesValue[name] && value == "" {
			l.empty = append(l.empty, name)
		}
		return 1, unexpandedHome(name, value)
	}
	// A value that looks like a flag is nearly always a forgotten value.
	if len(words) == 1 || (len(words[1]) > 1 && words[1][0] == '-') {
		return 0, fault.WithHint(fault.Usagef("flag %s needs a value", words[0]),
			fmt.Sprintf("a value that begins with a dash is written %s=VALUE", words[0]))
	}
	l.flags = append(l.flags, words[0], words[1])
	if words[1] == "" {
		l.empty = append(l.empty, name)
	}
	return 2, unexpandedHome(name, words[1])
}

// unexpandedHome refuses a path that begins with ~. Shells leave it as it is in --dir=~/x, and
// the command would make a directory of that name.
func unexpandedHome(flag, value string) error {
	paths := []string{"binary", "ca", "cert", "config", "data", "dir", "key", "out", "plan"}
	if slices.Contains(paths, flag) && (value == "~" || strings.HasPrefix(value, "~/")) {
		return fault.WithHint(fault.Usagef("flag --%s: %s begins with ~, which the shell has not replaced", flag, value), "write $HOME, or the whole path")
	}
	return nil
}

// mayBeEmpty reports whether an empty value of the flag is meaningful: no key, filter or
// reason, or an override of a value in the node's configuration file.
func mayBeEmpty(command *cli.Command, name string) bool {
	switch name {
	case "prefix", "filter", "reason":
		return true
	case "from", "to", "after":
		return command.Name == "list" // keys for list, nodes for other commands
	}
	return slices.ContainsFunc(config.Keys(), func(k config.Key) bool { return k.Flag() == name })
}

// check refuses unknown commands and flags, and empty values.
func (l *commandLine) check(app *cli.App) error {
	commands := app.Commands
	called := app.Name
	var flags []cli.Flag
	if len(l.path) > 0 {
		last := l.path[len(l.path)-1]
		commands = last.Subcommands
		flags = last.Flags
		called = l.called(app.Name)
	}

	hasUnknownCommand := len(commands) > 0 && len(l.args) > 0
	if hasUnknownCommand && !l.beginsWithFlagValue {
		return fault.WithHint(fault.Usagef("there is no command `%s %s`", called, l.args[0]), commandHint(called, l.args, commands))
	}
	if l.help {
		return nil
	}

	known := console.FlagNames(flags)
	for _, n := range l.names {
		if !slices.Contains(known, n) {
			return fault.WithHint(fault.Usagef("unknown flag %s of `%s`", dashed(n), called), flagHint(called, n, shownFlagNames(flags)))
		}
	}
	for _, n := range l.empty {
		// The usual cause is an unset variable in a script, which would silently select the default.
		if !mayBeEmpty(l.path[len(l.path)-1], n) {
			return fault.WithHint(fault.Usagef("flag %s of `%s` has an empty value", dashed(n), called), "give a value, or omit the flag")
		}
	}
	if len(commands) > 0 && len(l.path) > 0 && l.path[len(l.path)-1].Action == nil {
		return fault.WithHint(fault.Usagef("`%s` needs one of the commands %s", called, strings.Join(commandNames(commands), ", ")),
			fmt.Sprintf("`%s --help` describes the commands", called))
	}

	// The command itself cannot check this, because the method words moves the separator.
	isLock := len(l.path) > 0 && l.path[0].Name == "lock"
	if isLock && l.hasSeparator {
		return lock.CheckArgumentsBeforeSeparator(l.args[:l.argsBeforeSeparator])
	}
	if isLock {
		return lock.CheckLineWithoutSeparator(l.args)
	}
	return nil
}

// repeatedFlags returns the flags that take one value, and are given several times. Only the last value counts.
func (l *commandLine) repeatedFlags() (repeated []string) {
	if len(l.path) == 0 {
		return nil
	}
	for _, f := range l.path[len(l.path)-1].Flags {
		names := console.NamesOf(f)
		given := slices.DeleteFunc(slices.Clone(l.names), func(n string) bool { return !slices.Contains(names, n) })
		_, isString := f.(*cli.StringFlag)
		if isString && len(given) > 1 {
			repeated = append(repeated, dashed(names[0]))
		}
	}
	return repeated
}

// valueOf returns the last value of a flag that takes one, or "".
func (l *commandLine) valueOf(name string) (value string) {
	for i, word := range l.flags {
		given, assigned, isAssigned := strings.Cut(strings.TrimLeft(word, "-"), "=")
		switch {
		case given != name || !strings.HasPrefix(word, "-"):
		case isAssigned:
			value = assigned
		default:
			value = l.flags[i+1]
		}
	}
	return value
}

// words returns the line in the order that urfave/cli wants.
func (l *commandLine) words(app *cli.App) []string {
	out := []string{app.Name}
	for _, c := range l.path {
		out = append(out, c.Name)
	}
	out = append(out, l.flags...)
	if len(l.args) > 0 {
		out = append(append(out, "--"), l.args...)
	}
	return out
}

// called returns the full name of the command, such as "tidal rows put".
func (l *commandLine) called(program string) string {
	words := []string{program}
	for _, c := range l.path {
		words = append(words, c.Name)
	}
	return strings.Join(words, " ")
}

func find(commands []*cli.Command, name string) *cli.Command {
	for _, c := range commands {
		if c.HasName(name) {
			return c
		}
	}
	return nil
}

// flagArity maps each flag in the tree to whether it takes a value. A test ensures that all
// commands agree on this.
func flagArity(commands []*cli.Command) map[string]bool {
	all := map[string]bool{}
	for _, c := range commands {
		for _, f := range c.Flags {
			_, isBool := f.(*cli.BoolFlag)
			for _, n := range console.NamesOf(f) {
				all[n] = !isBool
			}
		}
		maps.Copy(all, flagArity(c.Subcommands))
	}
	return all
}

func commandNames(commands []*cli.Command) []string {
	var out []string
	for _, c := range commands {
		if !c.Hidden {
			out = append(out, c.Name)
		}
	}
	return out
}

func dashed(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

// flagError rewords an error of the flag library for the user.
func flagError(c *cli.Context, err error) error {
	// Package flag has no type for this error, so the flag and its value are taken from the text.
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

// onlyLooks reports whether the line's command only looks at a cluster, and may read rows for that.
//
// The reads of the other commands stay unmarked. Even `rows put` begins with a read, and a command that only looks must
// not be able to block it.
func (l *commandLine) onlyLooks() bool {
	var names []string
	for _, command := range l.path {
		names = append(names, command.Name)
	}

	switch strings.Join(names, " ") {
	case "rows get", "rows show", "rows list", "rows watch", "rows log",
		"leases list", "leases show", "leases locks",
		"tables list", "tables show", "tables usage", "tables check",
		"backup create", "backup run", "backup status", "etcd export",
		"roll status", "roll watch", "roll history", "roll show",
		"status", "top", "check", "debug bundle":
		return true
	}
	return l.isDryRun()
}

// isDryRun reports whether the line has --dry-run, and has not switched it off as in --dry-run=false.
func (l *commandLine) isDryRun() bool {
	for _, word := range slices.Backward(l.flags) {
		name, value, hasValue := strings.Cut(word, "=")
		if name == "--dry-run" || name == "-dry-run" {
			isOn, _ := strconv.ParseBool(value) // The command refuses any other value.
			return isOn || !hasValue
		}
	}
	return false
}
