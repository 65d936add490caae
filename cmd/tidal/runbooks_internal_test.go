package main

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/e2e/harness/manual"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/internal/console"
)

// pagesIn returns the pages that match patterns below docs, by their paths there.
func pagesIn(t *testing.T, patterns ...string) []string {
	t.Helper()
	var names []string
	for _, pattern := range patterns {
		paths, err := filepath.Glob("../../docs/" + pattern)
		if err != nil || paths == nil {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, path := range paths {
			names = append(names, strings.TrimPrefix(path, "../../docs/"))
		}
	}
	return names
}

func runbooks(t *testing.T) []string {
	t.Helper()
	return pagesIn(t, "deploy/*.md", "operate/*.md", "repair/*.md", "systems/*.md")
}

// taskPages returns the pages whose blocks can be pasted.
func taskPages(t *testing.T) []string {
	t.Helper()
	return append(runbooks(t), pagesIn(t, "start/*.md", "develop/*.md")...)
}

// shellSteps returns the blocks of sh on a page.
func shellSteps(t *testing.T, name string) []manual.Step {
	t.Helper()
	return slices.DeleteFunc(manual.Steps(readDoc(t, "docs/"+name)), func(s manual.Step) bool { return s.Language != "sh" })
}

// The other tests would overlook commands in a block of another kind.
func TestBlocksOfTaskPagesNameTheirLanguage(t *testing.T) {
	for _, name := range taskPages(t) {
		for _, step := range manual.Steps(readDoc(t, "docs/"+name)) {
			if !slices.Contains([]string{"sh", "go", "python", "toml", "yaml", "ini"}, step.Language) {
				t.Errorf("%s, %s: mark the block as sh, or as text if it is output", name, step.Heading)
			}
		}
	}
}

func TestEveryStepOfARunbookShowsItsOutput(t *testing.T) {
	for _, name := range runbooks(t) {
		for _, step := range shellSteps(t, name) {
			if strings.Trim(step.Shows, "… \n") == "" {
				t.Errorf("%s, %s: no block of text follows; if the step prints nothing, end it with a command that checks:\n%s", name, step.Heading, step.Commands)
			}
		}
	}
}

func TestEveryStepOfARunbookIsFollowedByATest(t *testing.T) {
	var calls strings.Builder
	followers := []string{
		"deploy/hosts", "deploy/server", "deploy/others", "deploy/kubernetes", "deploy/outdated.sh", "deploy/poolers.sh",
		"backup/drills_linux_test.go", "backup/fulldrills_linux_test.go", "faults/lostwrites_test.go",
		"interop/etcd/switchover_linux_test.go", "interop/nats/page_linux_test.go", "interop/valkey/page_linux_test.go",
		"interop/etcd/changes_linux_test.go", "interop/nats/changes_linux_test.go", "interop/valkey/changes_linux_test.go",
		"interop/patroni/changes_linux_test.go",
	}
	for _, file := range followers {
		calls.WriteString(readDoc(t, "cmd/tidal/e2e/"+file))
	}
	for _, name := range runbooks(t) {
		for _, step := range shellSteps(t, name) {
			// A call of followPage with numbers leaves steps out, and does not count.
			path, heading := regexp.QuoteMeta(name), regexp.QuoteMeta(step.Heading)
			call := regexp.MustCompile(`(?m)^[^#\n]*(follow ` + path + ` .*'` + heading + `'|[Ff]ollowPage\("` + path + `", "` + heading + `"\))`)
			runsHere := slices.ContainsFunc(pages(), func(p page) bool {
				return p.name == "docs/"+name && (p.sections == nil || slices.Contains(p.sections, step.Heading))
			})
			if !runsHere && !call.MatchString(calls.String()) {
				t.Errorf("%s: no test follows %q", name, step.Heading)
			}
		}
	}
}

func TestBlocksHaveTheSyntaxOfBashAndZsh(t *testing.T) {
	for _, program := range []string{"bash", "zsh"} {
		t.Run(program, func(t *testing.T) {
			rig.Need(t, program)
			for _, name := range pagesIn(t, "*/*.md", "systems/reference/*.md") {
				for _, step := range shellSteps(t, name) {
					cmd := exec.CommandContext(t.Context(), program, "-n")
					cmd.Stdin = strings.NewReader(step.Commands)
					if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
						t.Errorf("%s, %s: %v: %s", name, step.Heading, err, out)
					}
				}
			}
		})
	}
}

func TestBlocksOfTaskPagesCanBePastedWhole(t *testing.T) {
	root := (&app{}).root()
	for _, name := range taskPages(t) {
		for _, step := range shellSteps(t, name) {
			for _, fault := range pasteFaults(root, step.Commands) {
				t.Errorf("%s, %s: %s", name, step.Heading, fault)
			}
		}
	}
}

func TestOnlyBlocksThatBreakInAPasteAreFound(t *testing.T) {
	root := (&app{}).root()
	for block, breaks := range map[string]bool{
		"# on c\nls\n":                                    true,
		"ls '#' ${file##*/}\n":                            false,
		"scp f $host:tidal\n":                             true,
		"echo \"$IMAGE:$TAG\" ${host}:tidal\n":            false,
		"curl https://a/rows?limit=1\n":                   true,
		"tidal access grant a=reader --table '*'\n":       false,
		"TLS='--cert a --key b'\n":                        true,
		"TLS=(--cert a --key b)\n":                        false,
		"ssh a ls\nls\n":                                  true,
		"for n in a b; do\n  ssh $n ls\ndone\nls\n":       true,
		"for n in a b; do\n  ssh $n ls\ndone\n":           false,
		"ssh -n a ls\nls | ssh a cat\nssh a cat <f\nls\n": false,
		"ssh a cat <<END\nssh b\nEND\nls\n":               false,
		"sudo ls\nls\n":                                   true,
		"sudo ls &&\n  ls\n":                              false,
		"tidal node remove d\nls\n":                       true,
		"tidal node remove d --yes\ntidal roll\n":         false,
	} {
		if faults := pasteFaults(root, block); (faults != nil) != breaks {
			t.Errorf("%q: %q", block, faults)
		}
	}
}

// pasteFaults returns what an interactive zsh reads otherwise than bash, and the commands that would swallow the rest of a paste.
func pasteFaults(root *cli.App, block string) (faults []string) {
	without := func(pattern, text, replacement string) string {
		return regexp.MustCompile(pattern).ReplaceAllString(text, replacement)
	}
	block = without(`(?ms)<<[A-Z]+\n.*?^[A-Z]+$`, block, "<input")
	expanded := without(`'[^']*'`, block, "QUOTED")
	unquoted := without(`"[^"]*"|\$\{[^}]*\}`, expanded, "QUOTED")
	for _, rule := range []struct{ pattern, text, fault string }{
		{`(^|\s)#`, unquoted, "interactive zsh has no comments"},
		{`[*?\[]`, unquoted, "zsh refuses a pattern that matches no file: quote it"},
		{`\$\w+:[a-zA-Z]`, expanded, "zsh takes a letter after $NAME: for a modifier: write ${NAME}"},
		{`(?m)^\w+=["']-.* `, block, "zsh does not split a variable into flags: use an array"},
	} {
		if regexp.MustCompile(rule.pattern).MatchString(rule.text) {
			faults = append(faults, rule.fault)
		}
	}
	// The shell reads a loop or a list with && to its end before it runs anything, so the last of them may use the terminal.
	joined := without(`\\\n`, unquoted, "")
	joined = without(`\n(  |done)`, joined, " ; ")
	lines := strings.Split(strings.TrimSpace(joined), "\n")
	for _, line := range lines[:len(lines)-1] {
		for _, command := range regexp.MustCompile(`;\s*do |;|&&`).Split(line, -1) {
			if readsTerminal(root, command) {
				faults = append(faults, "this would swallow the rest of a paste: "+command)
			}
		}
	}
	return faults
}

// readsTerminal reports whether the first program of a pipeline may read its input from the terminal.
func readsTerminal(root *cli.App, pipeline string) bool {
	command, _, _ := strings.Cut(pipeline, "|")
	words := strings.Fields(command)
	if len(words) == 0 || strings.Contains(command, "<") {
		return false
	}
	switch words[0] {
	case "sudo":
		return true
	case "ssh":
		return !slices.Contains(words, "-n")
	case "tidal", "./tidal-new":
		l, err := parse(root, words[1:])
		if err != nil || len(l.path) == 0 {
			return false // TestDocsShowRealCommands reports it
		}
		asks := slices.Contains(console.FlagNames(l.path[len(l.path)-1].Flags), "yes")
		if len(l.path) > 1 && l.path[len(l.path)-2].Name == "rows" && l.path[len(l.path)-1].Name == "remove" {
			asks = slices.Contains(l.names, "prefix") // The delete of a single row never asks.
		}
		return asks && !slices.Contains(l.names, "yes") && !slices.Contains(l.names, "dry-run")
	}
	return false
}
