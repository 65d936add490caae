package main

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// unknownPart stands for what a program inserts into a text.
const unknownPart = "VALUE"

// textOf returns the text of a string literal, or of a sum of strings.
func textOf(e ast.Expr) string {
	if sum, ok := e.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		return textOf(sum.X) + textOf(sum.Y)
	}
	if literal, ok := e.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ := strconv.Unquote(literal.Value)
		return text
	}
	return unknownPart
}

// productSources returns the paths of the Go files from which the program is built.
func productSources(t *testing.T) (paths []string) {
	t.Helper()
	for _, folder := range []string{"cmd", "node", "pki", "roll", "tui"} {
		err := fs.WalkDir(os.DirFS("../.."), folder, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case entry.Name() == "testdata" || entry.Name() == "e2e":
				return fs.SkipDir
			case strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"):
				paths = append(paths, path)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return paths
}

// textsIn returns the strings of a Go file.
func textsIn(t *testing.T, path string) (texts []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, readDoc(t, path), parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}

	ast.Inspect(file, func(n ast.Node) bool {
		if field, ok := n.(*ast.KeyValueExpr); ok && types.ExprString(field.Key) == "UsageText" {
			return false // A hidden command may name itself in its own help.
		}
		if e, ok := n.(ast.Expr); ok && strings.Contains(textOf(e), "tidal ") {
			texts = append(texts, textOf(e))
			return false
		}
		return true
	})
	return texts
}

// faultOfHint returns why a reader cannot find a command in the help, or "". Only a quoted command is known to end where
// its words end.
func faultOfHint(root *cli.App, words []string, isQuoted bool) string {
	command := rootCommand(root)
	for len(words) > 0 && find(command.Subcommands, words[0]) != nil {
		command = find(command.Subcommands, words[0])
		if command.Hidden || command.Name != words[0] {
			return "the help does not show the command " + words[0]
		}
		words = words[1:]
	}
	if !isQuoted || len(words) == 0 || strings.ContainsAny(words[0], "%|") || strings.Contains(words[0], unknownPart) {
		return ""
	}

	if len(command.Subcommands) > 0 && regexp.MustCompile(`^[a-z-]+$`).MatchString(words[0]) && words[0][0] != '-' {
		return "there is no command " + words[0]
	}
	for _, word := range words {
		if word == "--" || word == "|" || word == "&&" {
			break
		}
		name, _, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
		isFlag := regexp.MustCompile(`^--?[a-z][a-z-]*($|=)`).MatchString(word)
		if isFlag && name != "help" && !slices.Contains(shownFlagNames(command.Flags), name) {
			return "the help does not show the flag " + word
		}
	}
	return ""
}

func TestHintsNameOnlyCommandsAndFlagsThatTheHelpShows(t *testing.T) {
	root := (&app{}).root()
	mention := regexp.MustCompile("(`?)\\btidal ([^`\n]*)")

	quoted := 0
	for _, path := range productSources(t) {
		if path == "cmd/tidal/completion.go" { // Its scripts call a hidden command.
			continue
		}
		for _, m := range mention.FindAllStringSubmatch(strings.Join(textsIn(t, path), "\n"), -1) {
			quoted += len(m[1])
			if problem := faultOfHint(root, strings.Fields(m[2]), m[1] != ""); problem != "" {
				t.Errorf("%s: tidal %s: %s", path, m[2], problem)
			}
		}
	}
	if quoted < 300 {
		t.Errorf("only %d commands were found", quoted)
	}
}

func TestOnlyFaultyHintsAreFound(t *testing.T) {
	root := (&app{}).root()
	for line, isFaulty := range map[string]bool{
		"roll plan --out FILE": true, "tables drop t": true, "roll resum": true, "roll --dryrun": true, "bench --for 1s": true,
		"roll --dry-run --out FILE": false, "lock t n -- ls -l": false, "context": false, "roll --binary": false,
	} {
		if problem := faultOfHint(root, strings.Fields(line), true); (problem != "") != isFaulty {
			t.Errorf("tidal %s: %q", line, problem)
		}
	}
}

// operatorFile writes an operator's file whose current context is prod, and returns the environment that selects it.
func operatorFile(t *testing.T, clusters string) map[string]string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config.toml")
	text := "version = 1\ncurrent = 'prod'\n[clusters.prod]\nendpoints = ['http://127.0.0.1:1']\n" + clusters
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return map[string]string{"TIDAL_CONFIG": path}
}

const recipeWithOneNode = `[clusters.db]
kind = "generic"
ready = "true {port}"
incarnation = "echo {post}"
restart = "true"
values = { port = "1" }
nodes.a = { host = "a", prot = "2479", post = "1", rack = "r1" }
`

func TestHintsKeepTheClusterOfTheCommandLine(t *testing.T) {
	env := operatorFile(t, recipeWithOneNode)
	for line, want := range map[string]string{
		"tidal roll show x --cluster db":   "`tidal roll history --cluster db`",
		"tidal --cluster=db roll show x":   "`tidal roll history --cluster db`",
		"tidal roll show x --cluster prod": "`tidal roll history`",
		"tidal roll show x":                "`tidal roll history`",
	} {
		if got := said(t, line, env); !strings.Contains(got, want) {
			t.Errorf("%s: want %s in\n%s", line, want, got)
		}
	}

	const kept = "`tidal roll abort --cluster pg`, `tidal certs gen`, `tidal context list`, `tidal roll --help`, `tidal lock t n -- ls`"
	if got := addClusterToQuotedCommands(kept, (&app{}).root(), "db"); got != kept {
		t.Errorf("the hint became %s", got)
	}
}

func TestAdviceWithoutBackquotesKeepsTheClusterToo(t *testing.T) {
	env := operatorFile(t, recipeWithOneNode)
	var stderr strings.Builder
	a := &app{console.App{Stderr: &stderr, Env: func(name string) (string, bool) { return env[name], true }}}
	line, _ := parse(a.root(), []string{"status", "--cluster", "db"})
	a.Completer = hintCompleter{a, &line}

	// A star marks each place where the flag belongs.
	for _, marked := range []string{
		"roll 1 is paused; tidal roll resume*, or tidal roll rollback*",
		"end it: tidal node undrain* a",
		"tidal tables show* NAME shows the lags; `tidal status*` and tidal check* do not",
		"a tidal cluster needs tidal certs gen",
		"tidal roll --cluster pg; tidal certs renew --dir DIR; tidal status*",
	} {
		advice := strings.ReplaceAll(marked, "*", "")
		want := strings.ReplaceAll(marked, "*", " --cluster db")

		stderr.Reset()
		listing.NoteFindings(a.App, []api.Finding{{Text: advice}}, nil)
		if got := stderr.String(); got != "warning: "+want+"\n" {
			t.Errorf("the finding became %q, want %q", got, want)
		}
		if got := contexts.HintOf(a.withClusterInHint(fault.WithHint(fs.ErrClosed, advice), &line)); got != want {
			t.Errorf("the hint became %q, want %q", got, want)
		}
	}

	stderr.Reset()
	a.ReportError(errors.New("the hook tidal check failed, so run `tidal status`"))
	if got := stderr.String(); got != "tidal: the hook tidal check failed, so run `tidal status --cluster db`\n" {
		t.Errorf("the error became %q", got)
	}
}

func TestOtherWaysToNameAClusterLeadToItsFlag(t *testing.T) {
	for _, line := range []string{"tidal status -c prod", "tidal --context prod roll", "tidal roll prod"} {
		if got := said(t, line, nil); !strings.Contains(got, "--cluster") {
			t.Errorf("%s: %s", line, got)
		}
	}
}

// The variable TIDAL_CLUSTER overrides the current context. A command without --cluster would therefore go to db here,
// although the file calls prod the current one.
func TestHintKeepsTheCurrentContextIfTheEnvironmentSelectsAnother(t *testing.T) {
	env := operatorFile(t, recipeWithOneNode)
	env["TIDAL_CLUSTER"] = "db"

	got := said(t, "tidal roll show x --cluster prod", env)

	const want = "`tidal roll history --cluster prod`"
	if !strings.Contains(got, want) {
		t.Errorf("want %s in\n%s", want, got)
	}
}

func TestWrongAddressWithoutAnyContextGetsTheHintOnContexts(t *testing.T) {
	nodeWithTLS := httptest.NewTLSServer(nil)
	defer nodeWithTLS.Close()

	// The real default address may belong to another program, so only the errors come from these servers.
	for _, endpoint := range []string{"http://" + nodeWithTLS.Listener.Addr().String(), "http://127.0.0.1:1"} {
		for _, hasContexts := range []bool{false, true} {
			env := map[string]string{"HOME": t.TempDir()}
			if hasContexts {
				env = operatorFile(t, "")
			}
			a := &app{console.App{Env: func(name string) (string, bool) { return env[name], true }}}
			cl, err := a.Selector().TargetAt(contexts.ClusterContext{Endpoints: []string{endpoint}}).Connect()
			if err != nil {
				t.Fatal(err)
			}
			_, err = cl.Brief(t.Context(), endpoint)
			cl.Close()

			l, _ := parse(a.root(), []string{"status"})
			if hint := contexts.HintOf(a.withClusterInHint(err, &l)); (hint == noContextHint) == hasContexts {
				t.Errorf("%s, with contexts %t: %v has the hint %q", endpoint, hasContexts, err, hint)
			}
		}
	}
}

func TestConfigCheckWarnsOnlyOfANodesKeyThatLooksMisspelt(t *testing.T) {
	env := operatorFile(t, recipeWithOneNode)

	got := said(t, "tidal config check "+env["TIDAL_CONFIG"], env)
	if strings.Count(got, "warning") != 1 || !strings.Contains(got, "the key prot of node a; did you mean port?") {
		t.Error(got)
	}
}

func TestConfigCheckWarnsOfAKeyThatIsOnlyTheEndOfAPlaceholder(t *testing.T) {
	env := operatorFile(t, strings.Replace(recipeWithOneNode, "prot", "ort", 1))

	if got := said(t, "tidal config check "+env["TIDAL_CONFIG"], env); !strings.Contains(got, "the key ort of node a") {
		t.Error(got)
	}
}

// The key post resembles port, but the table tls uses it.
func TestConfigCheckDoesNotWarnOfAKeyThatOnlyTheTableTLSUses(t *testing.T) {
	const recipe = `[clusters.db]
kind = "generic"
ready = "true"
incarnation = "echo 1"
restart = "true"
tls.served = ["{host}:{post}"]
nodes.a = { host = "a", post = "1" }
`
	env := operatorFile(t, recipe)

	got := said(t, "tidal config check "+env["TIDAL_CONFIG"], env)

	if !strings.Contains(got, "is a valid operator's file") {
		t.Fatalf("the file is not accepted:\n%s", got)
	}
	if strings.Contains(got, "nothing uses") {
		t.Errorf("a key that is in use is called misspelt:\n%s", got)
	}
}

func TestKeyInTheWrongSectionIsNotCalledMisspelt(t *testing.T) {
	env := operatorFile(t, "[clusters.prod.roll]\nquorum = 2\n")

	if got := said(t, "tidal status", env); !strings.Contains(got, "another section") || strings.Contains(got, "did you mean") {
		t.Error(got)
	}
}
