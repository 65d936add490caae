package main

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// commandGroup is a part of a long list of commands.
type commandGroup struct {
	title string
	names string // separated by spaces
}

// groupsOf returns the groups in the help of a command, the main ones first. A command that no group names is listed last.
func groupsOf(called string) []commandGroup {
	switch called {
	case "tidal":
		return []commandGroup{
			{"MAIN COMMANDS", "serve roll certs top"},
			{"TRY IT OUT", "dev bench"},
			{"DATA", "rows tables leases lock"},
			{"LOOK AT A CLUSTER", "status clients events check wait"},
			{"OPERATE A CLUSTER", "node join cluster backup access"},
		}
	case "tidal certs":
		return []commandGroup{
			{"EVERYDAY COMMANDS", "gen check issue renew revoke"},
			{"ANY CLUSTER", "rotate revoked export"},
			{"AUTOMATIC CERTIFICATES", "token enrol enrolled remove names issuer auto"},
			{"CERTIFICATES IN FILES", "reload ca csr sign bundle"},
			{"OTHER SYSTEMS", "confirm"},
		}
	}
	return nil
}

// helpOf returns the help page of a command.
func helpOf(called string, c *cli.Command) string {
	var sections []string
	addSection := func(title string, lines []string) {
		sections = append(sections, title+":\n"+strings.Join(lines, "\n")+"\n")
	}
	addSection("NAME", wrapProse(called+" - "+c.Usage))
	addSection("USAGE", wrapUsage(c.UsageText))
	if c.Description != "" {
		addSection("DESCRIPTION", wrapProse(c.Description))
	}
	for _, group := range groupCommands(called, c.VisibleCommands()) {
		var commands []helpEntry
		for name := range strings.FieldsSeq(group.names) {
			commands = append(commands, helpEntry{name, find(c.Subcommands, name).Usage})
		}
		addSection(group.title, wrapEntries(commands))
	}

	var flags []helpEntry
	for _, f := range c.VisibleFlags() {
		flags = append(flags, flagHelp(f))
	}
	flags = append(flags, helpEntry{"--help, -h", "show help"})
	addSection("OPTIONS", wrapEntries(flags))

	var wrappedExamples []string
	for _, example := range helpExamples(called, c) {
		wrappedExamples = append(wrappedExamples, wrapExample(example))
	}
	if len(wrappedExamples) > 0 {
		addSection("EXAMPLES", wrappedExamples)
	}
	return strings.Join(sections, "\n")
}

// groupCommands sorts commands into their groups, and leaves out the empty groups.
func groupCommands(called string, commands []*cli.Command) []commandGroup {
	left := commandNames(commands)
	var groups []commandGroup
	for _, g := range groupsOf(called) {
		names := slices.DeleteFunc(strings.Fields(g.names), func(name string) bool { return !slices.Contains(left, name) })
		left = slices.DeleteFunc(left, func(name string) bool { return slices.Contains(names, name) })
		if len(names) > 0 {
			groups = append(groups, commandGroup{g.title, strings.Join(names, " ")})
		}
	}
	if len(left) == 0 {
		return groups
	}
	title := "COMMANDS"
	if len(groups) > 0 {
		title = "OTHER COMMANDS"
	}
	return append(groups, commandGroup{title, strings.Join(left, " ")})
}

// rootCommand returns the program as a command.
func rootCommand(root *cli.App) *cli.Command {
	return &cli.Command{Name: root.Name, Usage: root.Usage, UsageText: root.UsageText, Description: root.Description, Subcommands: root.Commands}
}

// shownFlagNames returns the names that the help shows for some flags.
func shownFlagNames(flags []cli.Flag) []string {
	var names []string
	for _, f := range (&cli.Command{Flags: flags}).VisibleFlags() {
		names = append(names, f.Names()...)
	}
	return names
}

// flagHelp returns the names of a flag with their values, and its description.
func flagHelp(f cli.Flag) helpEntry {
	names, usage, _ := strings.Cut(f.String(), "\t")
	names, _, _ = strings.Cut(names, " [ ") // the library prints a repeatable flag twice
	return helpEntry{name: names, description: strings.TrimSuffix(usage, " (default: false)")}
}
