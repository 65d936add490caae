package main

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/urfave/cli/v2"
)

// commandGroup is a part of a long list of commands.
type commandGroup struct {
	title string
	names string // separated by spaces
}

// groupsOf returns the groups in the help of a command, the daily ones first. A command that no group names is listed last.
func groupsOf(called string) []commandGroup {
	switch called {
	case "tidal":
		return []commandGroup{
			{"DATA", "rows tables leases lock"},
			{"LOOK AT A CLUSTER", "status top clients events check wait"},
			{"OPERATE A CLUSTER", "roll node cluster backup access certs"},
			{"RUN", "dev serve join proxy"},
		}
	case "tidal certs":
		return []commandGroup{
			{"ANY CLUSTER", "check rotate revoke revoked"},
			{"AUTOMATIC CERTIFICATES", "token enrol enrolled remove names issuer auto"},
			{"CERTIFICATES IN FILES", "gen issue renew reload export ca csr sign bundle"},
		}
	}
	return nil
}

// helpOf returns the help of a command, without its examples. It shows no alias: those are superseded names.
func helpOf(called string, c *cli.Command) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 1, 8, 2, ' ', 0)
	fmt.Fprintf(&b, "NAME:\n   %s - %s\n\nUSAGE:\n%s\n", called, c.Usage, indented(c.UsageText))
	if c.Description != "" {
		fmt.Fprintf(&b, "\nDESCRIPTION:\n%s\n", indented(c.Description))
	}
	for _, g := range groupCommands(called, c.VisibleCommands()) {
		fmt.Fprintf(&b, "\n%s:\n", g.title)
		for name := range strings.FieldsSeq(g.names) {
			_, _ = fmt.Fprintf(w, "   %-10s\t%s\n", name, find(c.Subcommands, name).Usage) // a Builder never fails
		}
		_ = w.Flush()
	}
	b.WriteString("\nOPTIONS:\n")
	for _, f := range c.VisibleFlags() {
		_, _ = fmt.Fprintf(w, "   %s\n", flagHelp(f))
	}
	_, _ = fmt.Fprint(w, "   --help, -h\tshow help\n")
	_ = w.Flush()
	return b.String()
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

func indented(text string) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if line != "" {
			lines[i] = "   " + line
		}
	}
	return strings.Join(lines, "\n")
}

// rootCommand returns the program as a command.
func rootCommand(root *cli.App) *cli.Command {
	return &cli.Command{Name: root.Name, Usage: root.Usage, UsageText: root.UsageText, Subcommands: root.Commands}
}

// shownNames returns the names of a flag without the superseded ones, which are its aliases of more than one letter.
func shownNames(f cli.Flag) []string {
	names := f.Names()
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name != names[0] && len(name) > 1 })
}

// shownFlagNames returns the names that the help shows for some flags.
func shownFlagNames(flags []cli.Flag) []string {
	var names []string
	for _, f := range (&cli.Command{Flags: flags}).VisibleFlags() {
		names = append(names, shownNames(f)...)
	}
	return names
}

// flagHelp returns the shown names of a flag with their values, a tab, and its description.
func flagHelp(f cli.Flag) string {
	names, usage, _ := strings.Cut(f.String(), "\t")
	if len(shownNames(f)) < len(f.Names()) {
		names, _, _ = strings.Cut(names, ", --")
	}
	return names + "\t" + usage
}
