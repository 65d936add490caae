package main

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
)

var rewrite = flag.Bool("rewrite", false, "write the generated part of docs/reference/commands.md anew")

// generatedMark begins the generated part of the reference.
const generatedMark = "<!-- go test ./cmd/tidal -run TestCommandReference -rewrite writes the rest of this page. -->\n"

// flagTable returns the flags as a Markdown table.
func flagTable(flags []cli.Flag) string {
	if len(flags) == 0 {
		return ""
	}
	table := "\n| Flag | Meaning |\n| --- | --- |\n"
	for _, f := range flags {
		entry := flagHelp(f)
		escape := strings.NewReplacer("|", `\|`).Replace
		table += fmt.Sprintf("| `%s` | %s |\n", escape(entry.name), escape(entry.description))
	}
	return table
}

// commandReference describes the visible commands.
func commandReference() string {
	var b strings.Builder
	connect := console.ConnectFlags()
	b.WriteString("\n## Flags that select a cluster\n\nEvery command that talks to a cluster has these flags.\n" + flagTable(connect))
	eachCommand(func(called string, c *cli.Command) {
		if c.Hidden {
			return
		}
		heading := "###"
		if !strings.Contains(called, " ") {
			heading = "##"
		}
		fmt.Fprintf(&b, "\n%s tidal %s\n\n%s.\n", heading, called, strings.ToUpper(c.Usage[:1])+c.Usage[1:])
		if c.Action == nil && c.Description == "" {
			return
		}
		fmt.Fprintf(&b, "\n```text\n%s\n```\n", strings.TrimSpace(c.UsageText+"\n\n"+c.Description))
		b.WriteString(flagTable(slices.DeleteFunc(c.VisibleFlags(), func(f cli.Flag) bool {
			return slices.ContainsFunc(connect, func(common cli.Flag) bool { return common.String() == f.String() })
		})))
	})
	return b.String()
}

func TestCommandReferenceIsCurrent(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows lacks the commands of a server")
	}
	const page = "docs/reference/commands.md"
	text := readDoc(t, page)
	written, _, _ := strings.Cut(text, generatedMark)
	want := written + generatedMark + commandReference()
	if *rewrite {
		if err := os.WriteFile("../../"+page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if text != want {
		t.Error(page + " is outdated: go test ./cmd/tidal -run TestCommandReference -rewrite")
	}
}
