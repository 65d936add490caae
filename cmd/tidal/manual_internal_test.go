package main

import (
	"strings"
	"testing"
)

func TestManPagesHaveTheUsualHeadings(t *testing.T) {
	pages := manPages((&app{}).root())
	for name, page := range pages {
		if !strings.Contains(page, "\n.SH SYNOPSIS\n") || !strings.Contains(page, "\n.SH DESCRIPTION\n") {
			t.Errorf("%s lacks SYNOPSIS or DESCRIPTION", name)
		}
	}
	for _, want := range []string{"\n.SH OPTIONS\n.TP\n", "\n.SH COMMANDS\n.SS \\&tidal roll ", "\n.SH EXAMPLES\n.nf\n\\&tidal roll"} {
		if !strings.Contains(pages["tidal-roll"], want) {
			t.Errorf("tidal-roll lacks %q", want)
		}
	}
}
