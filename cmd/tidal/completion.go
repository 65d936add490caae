package main

import (
	"context"
	"flag"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/plural"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/profile/systems"
)

const (
	// completionTimeout is the timeout for fetching names from a cluster: a shell waits for it.
	completionTimeout = 300 * time.Millisecond
	completionTables  = 200 // at most
)

func (a *app) completionCommand() *cli.Command {
	scripts := map[string]string{"bash": bashCompletion, "zsh": zshCompletion, "fish": fishCompletion}
	cmd := &cli.Command{
		Name:  "completion",
		Usage: "print a shell completion script",
		Description: "Completes commands, flags, contexts, tables, nodes and clients. The last three come from the selected\n" +
			"cluster, with a timeout of 300 ms; errors are not shown.",
	}
	for _, name := range []string{"bash", "zsh", "fish"} {
		cmd.Subcommands = append(cmd.Subcommands, &cli.Command{
			Name:        name,
			Usage:       "print the script for " + name,
			Description: "To use it now:\n\n   " + completionUse(name),
			Action: func(c *cli.Context) error {
				if _, err := console.Args(c); err != nil {
					return err
				}
				_, err := io.WriteString(a.Stdout, scripts[name])
				return err
			},
		})
	}
	return cmd
}

func completionUse(name string) string {
	if name == "fish" {
		return "tidal completion fish | source"
	}
	return "source <(tidal completion " + name + ")"
}

const bashCompletion = `# bash completion for tidal: source <(tidal completion bash)
_tidal() {
  local IFS=$'\n'
  COMPREPLY=($("${COMP_WORDS[0]}" __complete -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null))
}
complete -o default -F _tidal tidal
`

const zshCompletion = `#compdef tidal
# zsh completion for tidal: source <(tidal completion zsh)
_tidal() {
  local -a lines
  lines=("${(@f)$("${words[1]}" __complete --describe -- "${(@)words[2,CURRENT]}" 2>/dev/null)}")
  if [[ -z "${lines[1]}" ]]; then
    _files
    return
  fi
  lines=("${(@)lines//:/\\:}")
  lines=("${(@)lines//$'\t'/:}")
  _describe tidal lines
}
if [[ "${funcstack[1]}" == _tidal ]]; then
  _tidal "$@"
else
  (( $+functions[compdef] )) || { autoload -Uz compinit && compinit -i }
  compdef _tidal tidal
fi
`

//nolint:dupword // fish's blocks end with the same word
const fishCompletion = `# fish completion for tidal: tidal completion fish | source
function __tidal_complete
  set -l words (commandline -opc)
  set -l current (commandline -ct)
  set -l found ($words[1] __complete --describe -- $words[2..] "$current" 2>/dev/null)
  if test (count $found) -gt 0
    printf '%s\n' $found
  else
    __fish_complete_path "$current"
  end
end
complete -c tidal -f -a '(__tidal_complete)'
`

// completeCommand returns the hidden command that prints completions for the shell scripts.
func (a *app) completeCommand() *cli.Command {
	return &cli.Command{
		Name:      "__complete",
		Hidden:    true,
		Usage:     "print completions for the scripts of `tidal completion`",
		UsageText: "tidal __complete [--describe] -- WORDS...",
		Flags:     []cli.Flag{&cli.BoolFlag{Name: "describe", Usage: "append a tab and a description to each completion"}},
		Action: func(c *cli.Context) error {
			var b strings.Builder
			for _, x := range a.completions(c.Context, c.App, c.Args().Slice()) {
				b.WriteString(x.word)
				if c.Bool("describe") && x.about != "" {
					b.WriteString("\t" + x.about)
				}
				b.WriteString("\n")
			}
			_, err := io.WriteString(a.Stdout, b.String())
			return err
		},
	}
}

// candidate is a possible completion of a word.
type candidate struct{ word, about string }

// partialLine is a command line whose last word is being typed.
type partialLine struct {
	commands []*cli.Command // possible subcommands
	command  *cli.Command   // nil: none yet
	path     []string
	flags    []string // with their values
	args     []string
	flag     string // the flag whose value is being typed, or ""
	dashes   bool   // "--" was seen
	last     string
	assigned string // the prefix "--flag=" of the last word, or ""
}

// completions returns the candidates for the last word.
func (a *app) completions(ctx context.Context, root *cli.App, words []string) []candidate {
	u := parsePartial(root, words)
	var all []candidate
	switch {
	case u.flag != "":
		all = a.flagValues(ctx, u)
	case strings.HasPrefix(u.last, "-") && !u.dashes:
		all = u.flagNames()
	case len(u.commands) > 0 && len(u.args) == 0:
		for _, c := range u.commands {
			if !c.Hidden {
				all = append(all, candidate{c.Name, c.Usage})
			}
		}
	case u.command != nil:
		all = a.argument(ctx, u)
	}
	all = slices.DeleteFunc(all, func(x candidate) bool { return !strings.HasPrefix(x.word, u.last) })
	for i := range all {
		all[i].word = u.assigned + all[i].word
	}
	return all
}

// parsePartial parses an unfinished command line.
func parsePartial(root *cli.App, words []string) *partialLine {
	u := &partialLine{commands: root.Commands}
	if len(words) == 0 {
		return u
	}
	words, bash := joinAssigned(words)
	takesValue := flagArity(root.Commands)
	last := len(words) - 1
	for _, w := range words[:last] {
		switch {
		case u.flag != "":
			u.flags = append(u.flags, w)
			u.flag = ""
		case u.dashes || len(w) < 2 || w[0] != '-':
			u.word(w)
		case w == "--":
			u.dashes = true
		default:
			u.flags = append(u.flags, w)
			if name, _, assigned := strings.Cut(strings.TrimLeft(w, "-"), "="); takesValue[name] && !assigned {
				u.flag = name
			}
		}
	}
	u.last = words[last]
	if name, value, ok := strings.Cut(u.last, "="); ok && u.flag == "" && !u.dashes && strings.HasPrefix(name, "-") {
		u.flag = strings.TrimLeft(name, "-")
		u.last = value
		if !bash { // bash treats the text after = as a separate word
			u.assigned = name + "="
		}
	}
	return u
}

// word consumes a command name or an argument.
func (u *partialLine) word(w string) {
	c := find(u.commands, w)
	if c == nil || u.dashes || len(u.args) > 0 {
		u.args = append(u.args, w)
		return
	}
	u.command = c
	u.commands = c.Subcommands
	u.path = append(u.path, c.Name)
}

// joinAssigned rejoins the words that bash splits at "=", and reports whether the last word
// was among them.
func joinAssigned(words []string) (out []string, lastOne bool) {
	for i := 0; i < len(words); i++ {
		n := len(out) - 1
		if words[i] != "=" || n < 0 || !strings.HasPrefix(out[n], "-") {
			out = append(out, words[i])
			continue
		}
		out[n] += "="
		if i+1 < len(words) {
			i++
			out[n] += words[i]
		}
		lastOne = i == len(words)-1
	}
	return out, lastOne
}

// flagNames returns the flags of the current command.
func (u *partialLine) flagNames() []candidate {
	all := []candidate{{"--help", "show help"}}
	if u.command == nil {
		return all
	}
	for _, f := range u.command.Flags {
		about := ""
		if d, ok := f.(cli.DocGenerationFlag); ok {
			about = strings.ReplaceAll(d.GetUsage(), "`", "")
		}
		for _, n := range f.Names() {
			all = append(all, candidate{dashed(n), about})
		}
	}
	return all
}

// flagValues returns the known values of the current flag.
func (a *app) flagValues(ctx context.Context, u *partialLine) []candidate {
	switch u.flag {
	case "cluster", "shares-hosts":
		return a.contextNames()
	case "command":
		return choices(plans.PresetSystemd, plans.PresetReboot, plans.PresetPatch, plans.PresetFly)
	case "if":
		return choices(plans.ConditionRebootRequired, plans.ConditionOutdated)
	case "sort":
		if slices.Contains(u.path, "clients") {
			return choices(api.TrafficColumns()...)
		}
		return choices(api.TableColumns()...)
	case "node", "from", "to":
		if slices.Contains(u.path, "rows") { // for rows these flags take keys
			return nil
		}
		if slices.Contains(u.path, "context") { // a new context has other nodes than the selected cluster
			return nil
		}
		return a.nodeNames(ctx, u)
	case "only", "skip":
		return a.nodeNames(ctx, u)
	case "output", "o":
		return choices(console.FormatTable, console.FormatJSON)
	case "consistency":
		return choices("linearizable", "local")
	case "table":
		if !slices.Contains(u.path, "restore") { // a restore takes the tables of its file
			return a.tableNames(ctx, u)
		}
	case "role":
		if slices.Contains(u.path, "access") {
			return choices(api.RoleReader.String(), api.RoleWriter.String())
		}
	case "history":
		return retentions()
	case "driver":
		return choices("inplace", "exec", "kubernetes", "manual")
	case "profile":
		return choices(systems.Names()...)
	case "theme":
		return choices("auto", "dark", "light", "colour-blind", "mono")
	case "log-level":
		return choices("debug", "info", "warn", "error")
	case "log-format":
		return choices("text", "json")
	}
	return nil
}

func retentions() []candidate { return choices("1h", "24h", string(api.HistoryManual)) }

func choices(words ...string) (all []candidate) {
	for _, w := range words {
		all = append(all, candidate{word: w})
	}
	return all
}

// argument returns the candidates for an argument, by its placeholder in the usage text.
func (a *app) argument(ctx context.Context, u *partialLine) []candidate {
	var names []string
	for w := range strings.FieldsSeq(u.command.UsageText) {
		w = strings.Trim(w, "[].")
		first, _, _ := strings.Cut(w, "|") // Of several placeholders, as in CLIENT|node/ID, the first one counts.
		if first == strings.ToUpper(first) && strings.ContainsAny(first, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") {
			names = append(names, first)
		} else if strings.HasPrefix(w, "-") {
			break // later placeholders belong to flags
		} else if strings.Contains(w, "|") && len(names) == len(u.args) {
			return choices(strings.Split(w, "|")...)
		}
	}
	if len(u.args) >= len(names) {
		return nil
	}
	switch name := names[len(u.args)]; {
	case name == "CONTEXT":
		return a.contextNames()
	case name == "CLIENT" && u.command.Name != "client": // `certs issue client` takes a new name
		return a.clientNames(ctx, u)
	case name == "RETENTION":
		return retentions()
	case name == "NODE":
		return a.nodeNames(ctx, u)
	case name == "TABLE", name == "NAME" && u.path[0] == "tables" && u.command.Name != "create":
		return a.tableNames(ctx, u)
	}
	return nil
}

// contextNames returns the clusters in the operator's file.
func (a *app) contextNames() (all []candidate) {
	path, err := a.Selector().ContextsPath()
	if err != nil {
		return nil
	}
	file, err := contexts.ReadContexts(path)
	if err != nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(file.Clusters)) {
		all = append(all, candidate{name, strings.Join(file.Clusters[name].Endpoints, " ")})
	}
	return all
}

func (a *app) nodeNames(ctx context.Context, u *partialLine) (all []candidate) {
	s, ok := a.quickStatus(ctx, u, api.TableQuery{})
	if !ok {
		return nil
	}
	for _, m := range s.Members {
		about := "no lease"
		if m.Lease != nil {
			about = m.Lease.Address
		}
		all = append(all, candidate{m.Node, about})
	}
	return all
}

func (a *app) tableNames(ctx context.Context, u *partialLine) (all []candidate) {
	q := api.TableQuery{Limit: completionTables}
	if u.last != "" {
		q.Filter = "/^" + regexp.QuoteMeta(u.last) + "/"
	}
	s, ok := a.quickStatus(ctx, u, q)
	if !ok {
		return nil
	}
	for _, t := range s.Tables {
		about := "no owner"
		if t.Owner != "" {
			about = "owned by " + t.Owner
		}
		all = append(all, candidate{t.Name, about})
	}
	return all
}

// clientNames returns the clients that have grants.
func (a *app) clientNames(ctx context.Context, u *partialLine) (all []candidate) {
	list, _ := askQuickly(ctx, a, u, func(limited context.Context, cl *client.Client, endpoint string) (api.AccessList, error) {
		return cl.AccessAt(limited, endpoint)
	})
	for _, x := range list.Clients {
		all = append(all, candidate{x.Client, plural.Count(len(x.Grants), "grant")})
	}
	return all
}

func (a *app) quickStatus(ctx context.Context, u *partialLine, q api.TableQuery) (api.Status, bool) {
	return askQuickly(ctx, a, u, func(limited context.Context, cl *client.Client, endpoint string) (api.Status, error) {
		return cl.Window(limited, endpoint, q)
	})
}

// askQuickly asks the endpoints of the selected cluster with a short timeout, until one answers. Failures are silent.
func askQuickly[T any](ctx context.Context, a *app, u *partialLine, ask func(context.Context, *client.Client, string) (T, error)) (s T, ok bool) {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	known := console.ConnectFlags()
	for _, f := range known {
		if err := f.Apply(set); err != nil {
			return s, false
		}
	}
	if err := set.Parse(filterFlags(u.flags, console.FlagNames(known))); err != nil {
		return s, false
	}
	t, err := a.Target(cli.NewContext(nil, set, nil))
	if err != nil {
		return s, false
	}
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	cl, err := t.ConnectWith(client.Options{Timeout: completionTimeout})
	if err != nil {
		return s, false
	}
	defer cl.Close()
	for _, e := range t.Endpoints {
		if s, err = ask(ctx, cl, e); err == nil {
			return s, true
		}
	}
	return s, false
}

// filterFlags returns the flags with the given names, and their values.
func filterFlags(words, names []string) (out []string) {
	for i := 0; i < len(words); i++ {
		name, _, assigned := strings.Cut(strings.TrimLeft(words[i], "-"), "=")
		if !strings.HasPrefix(words[i], "-") || !slices.Contains(names, name) {
			continue
		}
		out = append(out, words[i])
		if !assigned && i+1 < len(words) {
			i++
			out = append(out, words[i])
		}
	}
	return out
}
