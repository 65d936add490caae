package main

// This file completes hints and notes with what the command line has said about the cluster. The code that
// writes a hint often does not know how the cluster was selected.

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/client"
	"tidal/node/kit/dialer"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

const noContextHint = "there is no context, so this was the address of `tidal serve --single`. " +
	"If another terminal has exported TIDAL_CONFIG, repeat that here; `tidal context add` names any other cluster"

// withClusterInHint returns err with a hint that leads to the cluster which the command line meant.
func (a *app) withClusterInHint(err error, l *commandLine) error {
	if err == nil || !usesContext(l) {
		return err
	}

	if l.valueOf("cluster") == "" && isWrongAddress(err) && a.lacksContexts() {
		return fault.WithHint(err, noContextHint)
	}

	hint := contexts.HintOf(err)
	if hint == "" {
		return err
	}
	if _, areAllNodesSilent := errors.AsType[*recipe.SilentError](err); areAllNodesSilent {
		hint = fillInContextName(hint, cmp.Or(l.valueOf("cluster"), a.defaultCluster()))
	}
	return fault.WithHint(err, hintCompleter{a, l}.CompleteAdvice(hint))
}

// fillInContextName replaces the placeholder in commands such as `tidal context show NAME`, so that they can be pasted.
// It is only for hints about the selected context. In other hints, NAME stands for a new or another context.
func fillInContextName(hint, name string) string {
	if name == "" {
		return hint
	}

	quotedName := shelltext.Quote(name)
	replacer := strings.NewReplacer(
		"tidal context add NAME", "tidal context add "+quotedName,
		"tidal context show NAME", "tidal context show "+quotedName,
	)
	return replacer.Replace(hint)
}

// usageHint returns the hint for a mistake in a command line, whose error has no hint of its own.
func usageHint(err error, l *commandLine, program string) string {
	// etcdctl takes HOST:PORT, so its users leave the scheme out. tidal does not guess it, because http:// turns TLS off.
	if errors.Is(err, dialer.ErrNoScheme) {
		return "begin the address with https:// if the server uses TLS, and with http:// if it does not"
	}
	return "`" + l.called(program) + " --help` shows the usage"
}

// hintCompleter is the console.Completer of a command line.
type hintCompleter struct {
	app  *app
	line *commandLine
}

// CompleteNote implements console.Completer.
func (c hintCompleter) CompleteNote(note string) string {
	cluster := c.clusterToAdd(note)
	if cluster == "" {
		return note
	}
	return addClusterToQuotedCommands(note, c.app.root(), cluster)
}

// CompleteAdvice implements console.Completer.
func (c hintCompleter) CompleteAdvice(advice string) string {
	cluster := c.clusterToAdd(advice)
	if cluster == "" {
		return advice
	}

	root := c.app.root()
	advice = addClusterToQuotedCommands(advice, root, cluster)
	return addClusterToBareCommands(advice, root, cluster)
}

// clusterToAdd returns the context that the command line has named, or "" if the commands in a text do not need it.
func (c hintCompleter) clusterToAdd(text string) string {
	name := c.line.valueOf("cluster")
	if !strings.Contains(text, "tidal ") || !usesContext(c.line) || name == "" || name == c.app.defaultCluster() {
		return ""
	}
	return name
}

// usesContext reports whether a command line takes its cluster from the operator's file.
func usesContext(l *commandLine) bool {
	return len(l.path) > 0 && selectsCluster(l.path[len(l.path)-1]) && !slices.Contains(l.names, "endpoint")
}

// selectsCluster tells the flag --cluster of most commands from that of `certs gen`, which names a new cluster.
func selectsCluster(c *cli.Command) bool {
	names := console.FlagNames(c.Flags)
	return slices.Contains(names, "cluster") && slices.Contains(names, "endpoint") && slices.Contains(names, "ca")
}

// isWrongAddress reports whether nothing has answered, or a node with TLS has refused a request in plaintext.
func isWrongAddress(err error) bool {
	return errors.Is(err, client.ErrUnreachable) || errors.Is(err, dialer.ErrServerWantsTLS)
}

// lacksContexts reports whether the operator's file does not exist.
func (a *app) lacksContexts() bool {
	path, err := a.Selector().ContextsPath()
	if err == nil {
		_, err = os.Stat(path)
	}
	return errors.Is(err, fs.ErrNotExist)
}

// defaultCluster returns the context that a command without --cluster uses, or "".
func (a *app) defaultCluster() string {
	if name, _ := a.Env("TIDAL_CLUSTER"); name != "" {
		return name
	}

	path, err := a.Selector().ContextsPath()
	if err != nil || !contexts.IsContexts(path) { // A pipe cannot be read again.
		return ""
	}
	file, _ := contexts.ReadContexts(path) // A file with an error selects no cluster.
	return file.Current
}

// addClusterToQuotedCommands appends --cluster to the commands in backquotes that would otherwise go to the current
// context. For example, `tidal roll resume` could resume the roll of another cluster.
func addClusterToQuotedCommands(hint string, root *cli.App, cluster string) string {
	return regexp.MustCompile("`tidal [^`]+`").ReplaceAllStringFunc(hint, func(quoted string) string {
		line := strings.Trim(quoted, "`")
		l, err := parse(root, strings.Fields(line)[1:])
		if err != nil || l.help || len(l.path) == 0 || !selectsCluster(l.path[len(l.path)-1]) {
			return quoted
		}

		namesCluster := slices.Contains(l.names, "cluster") || slices.Contains(l.names, "endpoint")
		endsWithOtherProgram := strings.Contains(line, " -- ") || strings.Contains(line, "|")
		if namesCluster || endsWithOtherProgram {
			return quoted
		}
		return "`" + line + " --cluster " + shelltext.Quote(cluster) + "`"
	})
}

// addClusterToBareCommands does the same for commands without backquotes. Their end cannot be told from the rest of their
// sentence, so the flag follows the command's name, as in "tidal status --cluster prod shows the cause".
func addClusterToBareCommands(advice string, root *cli.App, cluster string) string {
	quotedOrBare := regexp.MustCompile("`[^`]*`|\\btidal(?: [a-z][a-z-]*)+")

	var completed strings.Builder
	copied := 0
	for _, match := range quotedOrBare.FindAllStringIndex(advice, -1) {
		start := match[0]
		command, name := commandAtStartOf(advice[start:match[1]], root)
		if command == nil || !selectsCluster(command) || selectsClusterItself(advice[start:]) {
			continue
		}

		endOfName := start + len(name)
		completed.WriteString(advice[copied:endOfName] + " --cluster " + shelltext.Quote(cluster))
		copied = endOfName
	}
	return completed.String() + advice[copied:]
}

// commandAtStartOf returns the command that a text begins with, and its whole name, such as "tidal roll resume". The
// command is nil if the text begins with none.
func commandAtStartOf(text string, root *cli.App) (command *cli.Command, name string) {
	words := strings.Split(text, " ")
	if words[0] != root.Name {
		return nil, ""
	}

	wordsOfName := 1
	commands := root.Commands
	for _, word := range words[1:] {
		next := find(commands, word)
		if next == nil {
			break
		}
		command = next
		commands = next.Subcommands
		wordsOfName++
	}
	return command, strings.Join(words[:wordsOfName], " ")
}

// selectsClusterItself reports whether the first clause of a text has a flag that says which cluster is meant.
func selectsClusterItself(text string) bool {
	clause := text
	if end := strings.IndexAny(text, ",;\n"); end >= 0 {
		clause = text[:end]
	}
	return regexp.MustCompile(`--(cluster|endpoint|dir)\b`).MatchString(clause)
}
