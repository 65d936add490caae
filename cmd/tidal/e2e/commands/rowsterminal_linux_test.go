package commands_test

import (
	"regexp"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestRowsGetEndsItsLineOnlyOnATerminal(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.Admin(t, 0, "tables create books")
	c.Admin(t, 0, "rows put books emma 1815")
	c.ExpectOutput(t, 0, `^1815$`, "rows", "get", "books", "emma")

	screen := openTerminal(t, nil, c.AsAdmin(rig.Binary(t), "rows", "get", "books", "emma")...)
	screen.ends(0)
	screen.sees(0, "1815\r\n")
}

func TestControlCharactersOfARowReachOnlyAPipe(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.Admin(t, 0, "tables create books")
	const value = "a\x1b[2J\u009b\u202ez"
	c.ExpectOutput(t, 0, "", "rows", "put", "books", "emma", value)
	c.ExpectOutput(t, 0, "^"+regexp.QuoteMeta(value)+"$", "rows", "get", "books", "emma")

	for line, want := range map[string]string{
		"rows get books emma":                            `a\x1b[2J\x9b\u202ez`,
		"rows list books -o ndjson":                      `a\u001b[2J\u009b\u202ez`,
		"rows list books -o json":                        `a\u001b[2J\u009b\u202ez`,
		"rows watch books --after 1 --limit 1 -o ndjson": `a\u001b[2J\u009b\u202ez`,
	} {
		screen := openTerminal(t, nil, c.AsAdmin(append([]string{rig.Binary(t)}, strings.Fields(line)...)...)...)
		screen.ends(0)
		screen.sees(0, want)
	}
}
