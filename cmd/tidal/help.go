package main

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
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
			{"OPERATE A CLUSTER", "node join cluster switchover backup access"},
		}
	case "tidal certs":
		return []commandGroup{
			{"EVERYDAY COMMANDS", "gen check issue renew revoke"},
			{"ANY CLUSTER", "rotate revoked export"},
			{"AUTOMATIC CERTIFICATES", "token enrol enrolled names issuer auto"},
			{"CERTIFICATES IN FILES", "reload ca csr sign bundle"},
			{"OTHER SYSTEMS", "confirm"},
		}
	}
	return nil
}

// flagGroup is a part of a long list of flags.
type flagGroup struct {
	title string
	names string // separated by spaces
}

// flagGroupsOf returns the groups that follow the general options in the help of a command.
func flagGroupsOf(called string) []flagGroup {
	if called != "tidal roll" && called != "tidal roll rollback" {
		return nil
	}
	return []flagGroup{
		{"UPGRADES", "binary upgrade-to trial rollback-on-failure"},
		{"WHAT THE ROLL MAY ACCEPT", "max-refusals change allow-config-change allow-unavailable disposable"},
		{"RESTARTS BY COMMAND, AND REBOOTS", "driver command if shares-hosts stop-unchecked"},
		{"HOOKS", "hook-before hook-after hook-undo"},
		{"ONLY FOR OTHER SYSTEMS, SUCH AS ETCD OR PATRONI", "allow-data-loss hook-before-handover hook-after-handover"},
		{"THE CLUSTER", strings.Join(console.FlagNames(console.ConnectFlags()), " ")},
	}
}

// helpSection is a list of flags under its heading.
type helpSection struct {
	title   string
	entries []helpEntry
}

// groupFlags sorts flags into their groups. Those that no group names come first.
func groupFlags(called string, flags []cli.Flag) []helpSection {
	left := slices.Clone(flags)
	var groups []helpSection
	for _, group := range flagGroupsOf(called) {
		section := helpSection{title: group.title}
		for name := range strings.FieldsSeq(group.names) {
			at := slices.IndexFunc(left, func(f cli.Flag) bool { return f.Names()[0] == name })
			if at >= 0 {
				section.entries = append(section.entries, flagHelp(left[at]))
				left = slices.Delete(left, at, at+1)
			}
		}
		groups = append(groups, section)
	}

	general := helpSection{title: "OPTIONS"}
	for _, f := range left {
		general.entries = append(general.entries, flagHelp(f))
	}
	general.entries = append(general.entries, helpEntry{"--help, -h", "show help"})
	return slices.Insert(groups, 0, general)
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

	for _, group := range groupFlags(called, c.VisibleFlags()) {
		addSection(group.title, wrapEntries(group.entries))
	}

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

const (
	// helpWidth is the number of columns that a help page may use. It is the same in a pipe, because
	// that usually leads to a pager on the same terminal.
	helpWidth = 80

	helpIndent      = "   "     // of the lines below a heading
	continuedIndent = "       " // of the further lines of a command

	// maxNameWidth keeps one long flag from narrowing the descriptions of all others.
	maxNameWidth = 24
)

// fillLines joins parts into lines of at most width columns, and splits no part. The first line begins
// with firstPrefix, and the others with laterPrefix, which must not be shorter.
func fillLines(parts []string, firstPrefix, laterPrefix string, width int) []string {
	if oneLine := firstPrefix + strings.Join(parts, " "); utf8.RuneCountInString(oneLine) <= width {
		return []string{oneLine}
	}
	const noBreakSpace = "\u00a0"
	var words []string
	for _, part := range parts {
		words = append(words, strings.ReplaceAll(part, " ", noBreakSpace))
	}
	var lines []string
	prefix := firstPrefix
	for _, line := range console.Wrap(strings.Join(words, " "), width-len(laterPrefix)) {
		lines = append(lines, prefix+strings.ReplaceAll(line, noBreakSpace, " "))
		prefix = laterPrefix
	}
	return lines
}

// wrapProse wraps a description anew. It keeps empty lines, indented lines, and the line breaks that
// follow a full stop.
func wrapProse(text string) []string {
	var lines, words []string
	endParagraph := func() {
		if len(words) > 0 {
			lines = append(lines, fillLines(words, helpIndent, helpIndent, helpWidth)...)
		}
		words = nil
	}
	for line := range strings.SplitSeq(text, "\n") {
		if line == "" || strings.HasPrefix(line, " ") {
			endParagraph()
			lines = append(lines, strings.TrimRight(helpIndent+line, " "))
			continue
		}
		words = append(words, strings.Fields(line)...)
		if strings.HasSuffix(line, ".") {
			endParagraph()
		}
	}
	endParagraph()
	return lines
}

// wrapUsage wraps the forms in which a command is called, of which each line of text has one.
func wrapUsage(text string) []string {
	var lines []string
	for form := range strings.SplitSeq(text, "\n") {
		lines = append(lines, fillLines(commandParts(form), helpIndent, continuedIndent, helpWidth)...)
	}
	return lines
}

// wrapExample wraps a command line with backslashes, so that it can still be pasted into a shell.
func wrapExample(command string) string {
	if utf8.RuneCountInString(helpIndent+command) <= helpWidth {
		return helpIndent + command
	}
	const continuation = ` \`
	lines := fillLines(commandParts(command), helpIndent, continuedIndent, helpWidth-len(continuation))
	return strings.Join(lines, continuation+"\n")
}

// commandParts splits a command line at the spaces where it may be wrapped. Text in quotes or
// brackets stays together, and so does a flag with its value, as in --reason 'disk is full'.
func commandParts(command string) []string {
	const (
		quoted    = `'[^']*'|"[^"]*"`
		bracketed = `\[(?:[^][]|\[[^]]*\])*\]|\([^)]*\)`
	)
	var parts []string
	followsFlag := false
	for _, word := range regexp.MustCompile(`(?:`+quoted+`|`+bracketed+`|\S)+`).FindAllString(command, -1) {
		isValue := followsFlag && !strings.ContainsAny(word[:1], "-[(|<>")
		if isValue {
			parts[len(parts)-1] += " " + word
		} else {
			parts = append(parts, word)
		}
		followsFlag = strings.HasPrefix(word, "-")
	}
	return parts
}

// helpEntry is a command or a flag in a list.
type helpEntry struct {
	name        string
	description string
}

// wrapEntries lays a list out in two columns. A name that is too long gets a line of its own.
func wrapEntries(entries []helpEntry) []string {
	nameWidth := len("completion") // the groups of commands on one page then line up
	for _, entry := range entries {
		if width := utf8.RuneCountInString(entry.name); width <= maxNameWidth {
			nameWidth = max(nameWidth, width)
		}
	}
	margin := helpIndent + strings.Repeat(" ", nameWidth+2)
	var lines []string
	for _, entry := range entries {
		name := helpIndent + entry.name
		firstPrefix := margin
		if utf8.RuneCountInString(entry.name) > nameWidth {
			lines = append(lines, name)
		} else {
			firstPrefix = name + margin[utf8.RuneCountInString(name):]
		}
		lines = append(lines, fillLines(strings.Fields(entry.description), firstPrefix, margin, helpWidth)...)
	}
	return lines
}
