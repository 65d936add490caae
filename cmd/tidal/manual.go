package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
)

// manualCommand writes tidal.1, and tidal-COMMAND.1 for each command, from the texts of --help.
func (a *app) manualCommand() *cli.Command {
	return &cli.Command{
		Name:      "__manual",
		Hidden:    true,
		Usage:     "write the man pages, for packages",
		UsageText: "tidal __manual DIR",
		Action: func(c *cli.Context) error {
			args, err := console.Args(c, "DIR")
			if err != nil {
				return err
			}
			for name, page := range manPages(a.root()) {
				if err = os.WriteFile(filepath.Join(args[0], name+".1"), []byte(page), 0o644); err != nil { //nolint:gosec // public text
					return fault.WithCode(fault.Config, err)
				}
			}
			return nil
		},
	}
}

// manPages returns the roff source of each page by its name.
func manPages(root *cli.App) map[string]string {
	pages := map[string]string{}
	var index strings.Builder
	fmt.Fprintf(&index, "%s%s\n.SH DESCRIPTION\n%s\n.SH COMMANDS\n", manHead("tidal", root.Usage), roff(root.UsageText),
		roff("tidal is "+root.Usage+". One binary runs the nodes and operates the cluster."))
	for _, c := range root.VisibleCommands() {
		name := "tidal-" + c.Name
		fmt.Fprintf(&index, ".TP\n.BR %s (1)\n%s\n", roff(name), roff(c.Usage))
		pages[name] = manHead(name, c.Usage) + manCommand(c) + ".SH SEE ALSO\n.BR tidal (1)\n"
	}
	index.WriteString(".SH EXIT STATUS\n")
	for _, m := range fault.Meanings() {
		fmt.Fprintf(&index, ".TP\n.B %d\n%s\n", m.Code, roff(m.Meaning))
	}
	index.WriteString(".SH FILES\n.TP\n.I /etc/tidal/tidal.toml\nconfiguration of the service\n" +
		".TP\n.I ~/.config/tidal/config.toml\nclusters that commands talk to; TIDAL_CONFIG names another file\n" +
		".TP\n.I /usr/share/doc/tidal\nthe manual\n")
	pages["tidal"] = index.String()
	return pages
}

func manHead(name, summary string) string {
	return fmt.Sprintf(".TH %s 1 \"\" \"tidal %s\"\n.nh\n.ad l\n.SH NAME\n%s \\- %s\n.SH SYNOPSIS\n", strings.ToUpper(name), version(), name, roff(summary))
}

// manCommand describes a command, and each command below it in a subsection.
func manCommand(c *cli.Command) string {
	page := manSynopsis(c) + ".SH DESCRIPTION\n" + manDescription(c)
	if options := manOptions(c); options != "" {
		page += ".SH OPTIONS\n" + options
	}
	if commands := manSubcommands(c, "tidal "+c.Name); commands != "" {
		page += ".SH COMMANDS\n" + commands
	}
	if lines := exampleLines(c, "tidal "+c.Name, examples()); len(lines) > 0 {
		page += ".SH EXAMPLES\n.nf\n" + roff(strings.Join(lines, "\n")) + "\n.fi\n"
	}
	return page
}

// exampleLines returns the examples of a command and of those below it.
func exampleLines(c *cli.Command, path string, all map[string][]string) []string {
	lines := all[path]
	for _, sub := range commonCommandsFirst(path, c) {
		lines = slices.Concat(lines, exampleLines(sub, path+" "+sub.Name, all))
	}
	return lines
}

func manSubcommands(c *cli.Command, path string) string {
	var b strings.Builder
	for _, sub := range c.VisibleCommands() {
		name := path + " " + sub.Name
		fmt.Fprintf(&b, ".SS %s\n%s.PP\n%s%s%s", roff(name), manSynopsis(sub), manDescription(sub), manOptions(sub), manSubcommands(sub, name))
	}
	return b.String()
}

func manSynopsis(c *cli.Command) string {
	return strings.ReplaceAll(roff(c.UsageText), "\n", "\n.br\n") + "\n"
}

// manDescription returns the summary as a sentence, and the description. Indented lines stay lines of their own.
func manDescription(c *cli.Command) string {
	var b strings.Builder
	b.WriteString(roff(strings.ToUpper(c.Usage[:1])+c.Usage[1:]+".") + "\n")
	for paragraph := range strings.SplitSeq(c.Description, "\n\n") {
		if paragraph == "" {
			continue
		}
		b.WriteString(".PP\n")
		for line := range strings.SplitSeq(paragraph, "\n") {
			if strings.HasPrefix(line, " ") {
				fmt.Fprintf(&b, ".br\n%s\n.br\n", roff(line))
			} else {
				b.WriteString(roff(line) + "\n")
			}
		}
	}
	return b.String()
}

func manOptions(c *cli.Command) string {
	var b strings.Builder
	for _, f := range c.VisibleFlags() {
		entry := flagHelp(f)
		fmt.Fprintf(&b, ".TP\n\\fB%s\\fR\n%s\n", roff(entry.name), roff(entry.description))
	}
	return b.String()
}

// roff escapes text. The zero-width character keeps a line from being read as a request.
func roff(text string) string {
	return `\&` + strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "\n", "\n\\&").Replace(text)
}
