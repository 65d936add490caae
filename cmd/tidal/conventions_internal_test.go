package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

// CONTRIBUTING.md states these verbs.
func TestCommandsUseOneVerbForEachAction(t *testing.T) {
	synonyms := map[string]string{
		"remove":    "delete del drop rm forget destroy erase purge",
		"show":      "describe head info inspect view print",
		"list":      "ls scan",
		"--dry-run": "plan preview",
	}
	eachCommand(func(called string, c *cli.Command) {
		for verb, others := range synonyms {
			if !c.Hidden && slices.Contains(strings.Fields(others), c.Name) {
				t.Errorf("tidal %s: name it %s", called, verb)
			}
		}
	})
}

// CONTRIBUTING.md states these flags.
func TestFlagsHaveOneNameForEachMeaning(t *testing.T) {
	synonyms := map[string]string{
		"ttl": "for life lifetime expires", "timeout": "deadline time-limit", "dry-run": "preview simulate no-act",
		"no-wait": "async background", "yes": "confirm no-confirm", "output": "json",
	}
	eachCommand(func(called string, c *cli.Command) {
		var names []string
		for _, f := range c.VisibleFlags() {
			names = append(names, f.Names()...)
			if name := f.Names()[0]; regexp.MustCompile(`(ttl|timeout|duration|every)$`).MatchString(name) && !strings.HasSuffix(flagHelp(f).name, name+" DURATION") {
				t.Errorf("tidal %s: --%s takes no DURATION", called, name)
			}
		}
		for flag, others := range synonyms {
			if i := slices.IndexFunc(names, func(name string) bool { return slices.Contains(strings.Fields(others), name) }); i >= 0 {
				t.Errorf("tidal %s: name --%s --%s", called, names[i], flag)
			}
		}
		// The --no-wait of a lock is that of flock: it gives up.
		if slices.Contains(names, "wait") != slices.Contains(names, "no-wait") && called != "lock" {
			t.Errorf("tidal %s needs both --wait and --no-wait", called)
		}
	})
}

func TestHelpGroupsNameExistingCommandsAndBeginWithTheMainOnes(t *testing.T) {
	root := rootCommand((&app{}).root())
	for called, c := range map[string]*cli.Command{"tidal": root, "tidal certs": find(root.Subcommands, "certs")} {
		help := said(t, called+" --help", nil)
		for _, g := range groupsOf(called) {
			for name := range strings.FieldsSeq(g.names) {
				if sub := find(c.Subcommands, name); sub == nil || sub.Name != name {
					t.Errorf("%s has no command %s", called, name)
				}
			}
		}
		for _, sub := range c.VisibleCommands() {
			if n := strings.Count(help, "\n   "+sub.Name+" "); n != 1 {
				t.Errorf("the help of %s lists %s %d times", called, sub.Name, n)
			}
		}
	}
	mainCommandsFirst := regexp.MustCompile(`(?s)\[arguments\]\n\nDESCRIPTION:\n[^:]*:[^:]*Patroni[^:]*\nMAIN COMMANDS:\n   serve .*\n   roll .*\n   certs .*\n   top .*\nTRY`)
	if help := said(t, "tidal --help", nil); !mainCommandsFirst.MatchString(help) {
		t.Errorf("the help does not begin with serve, roll, certs and top:\n%s", help)
	}
}

// CONTRIBUTING.md states these units and names.
func TestHelpUsesOneFormForEachKindOfValue(t *testing.T) {
	refused := map[string]string{
		`\b(SECONDS|MINUTES|HOURS|DAYS|MILLISECONDS)\b`: "take a DURATION",
		`\b(BYTES|[KMG]I?B)\b[\] ]|\d ?[kKMGT]B\b`:      "take a SIZE, and write it in KiB, MiB or GiB",
		`\bDIRECTORY\b|\bFOLDER\b`:                      "write DIR",
		`\bETAG\b|"\d+-[0-9a-f]+"(\s|$)`:                "write a VERSION without quotes",
		`feature\s+level\s+\d`:                          "leave feature levels to the page on upgrades, and to the refusal",
		`client/\w|--role\b`:                            "name a client as CLIENT, or with its role as CLIENT=ROLE",
	}
	eachCommand(func(called string, c *cli.Command) {
		if c.Hidden {
			return
		}
		help := said(t, "tidal "+called+" --help", nil)
		for pattern, rule := range refused {
			if found := regexp.MustCompile(pattern).FindString(help); found != "" {
				t.Errorf("the help of tidal %s has %q: %s", called, found, rule)
			}
		}
	})
}

// A second name would have to be kept, tested and explained. Only the helpers of completion and of the man pages are hidden.
func TestCommandsAndFlagsHaveOneName(t *testing.T) {
	eachCommand(func(called string, c *cli.Command) {
		if len(c.Aliases) > 0 || (c.Hidden && !strings.HasPrefix(c.Name, "__")) {
			t.Errorf("tidal %s is hidden, or has an alias", called)
		}
		if len(c.VisibleFlags()) < len(c.Flags) {
			t.Errorf("tidal %s has a hidden flag", called)
		}

		for _, flag := range c.Flags {
			if names := flag.Names(); len(names) > 1 && names[0] != "output" {
				t.Errorf("a flag of tidal %s has the names %q", called, names)
			}
		}
	})
}
