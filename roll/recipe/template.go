package recipe

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/shelltext"
)

// Template is a command with placeholders: an argument list, or a shell command.
type Template struct {
	words     []string
	shell     bool
	variables []variable
	input     string // the text that the command gets on stdin
	builtIn   bool   // the profile supplies the canary, and there are no words

	// These fields are those of remote.Process.
	stdoutKept  int
	mayStopNode bool
}

// templateOf parses a template: a list is run directly, a string by the shell.
func templateOf(v any) (Template, error) {
	switch v := v.(type) {
	case nil:
		return Template{}, nil
	case string:
		if strings.TrimSpace(v) == "" {
			return Template{}, errors.New("is empty: give a command, or leave out an optional key")
		}
		// A shell would take the \r of a Windows line end as a part of the command.
		return Template{words: []string{strings.ReplaceAll(v, "\r\n", "\n")}, shell: true}, nil
	case []any:
		t := Template{}
		for _, w := range v {
			s, ok := w.(string)
			if !ok {
				return Template{}, fmt.Errorf("has the argument %v, which is not a string", w)
			}
			t.words = append(t.words, s)
		}
		if len(t.words) == 0 || t.words[0] == "" {
			return Template{}, errors.New("names no program")
		}
		return t, nil
	}
	return Template{}, fmt.Errorf("is %v: want a list of arguments, or a string for the shell", v)
}

func (t Template) empty() bool { return len(t.words) == 0 && !t.builtIn }

// peerPrefix begins the placeholders that refer to another, ready node, as in {peer.host}.
const peerPrefix = "peer."

// placeholder returns a pattern that matches {name}. It also matches {{name}}, ${name} and %{name},
// which may be meant literally. See substitute.
func placeholder() *regexp.Regexp {
	const name = `\{(?:peer\.)?[a-z][a-z0-9_]*\}`
	return regexp.MustCompile(`\{` + name + `\}|[$%]?` + name)
}

// validName reports whether a key can be a placeholder.
func validName(key string) bool {
	return key != "node" && regexp.MustCompile(`^[a-z][a-z0-9_]*$`).MatchString(key)
}

// substitute returns the text that replaces match, which is one match of the regular expression
// from placeholder. It returns false for a {name} that has no value in vars.
//
// The shell's ${name} always stays as it is. If name has no value, {{name}} becomes a literal
// {name}, and %{name} stays as it is. If name has a value, it is filled in even in those two forms.
func substitute(match string, vars map[string]string) (string, bool) {
	name := strings.Trim(match, "$%{}")
	value, known := vars[name]
	switch {
	case match[0] == '$':
		return match, true
	case known:
		return strings.Replace(match, "{"+name+"}", value, 1), true
	case strings.HasPrefix(match, "{{"):
		return "{" + name + "}", true
	}
	return match, match[0] == '%'
}

// fill replaces the placeholders in text with their values from vars. It adds no quotes, because a
// node's own values have passed roll.CheckWord.
func fill(text string, vars map[string]string) string {
	if !strings.Contains(text, "{") {
		return text
	}
	return placeholder().ReplaceAllStringFunc(withBracketsForIPv6(text, vars), func(match string) string {
		out, _ := substitute(match, vars)
		return out
	})
}

// withBracketsForIPv6 encloses the placeholder of a host where an IPv6 address needs brackets: in a URL, and before a
// colon, as in {host}:{port}. Elsewhere, as in `ssh {host}`, it must have none.
func withBracketsForIPv6(text string, vars map[string]string) string {
	for _, name := range []string{"host", peerPrefix + "host"} {
		if !strings.Contains(vars[name], ":") || net.ParseIP(vars[name]) == nil {
			continue
		}

		host := "{" + name + "}"
		text = strings.ReplaceAll(text, host+":", "["+host+"]:")
		text = strings.ReplaceAll(text, "://"+host, "://["+host+"]")
	}

	return text
}

// checkText refuses a text with a placeholder that has no value.
func checkText(text string, vars map[string]string) error {
	for _, match := range placeholder().FindAllString(text, -1) {
		if _, ok := substitute(match, vars); !ok {
			return fmt.Errorf("has the placeholder %s (for literal braces write {%[1]s}), and there are {%s}",
				match, strings.Join(slices.Sorted(maps.Keys(vars)), "} {"))
		}
	}
	return nil
}

// namesPeer reports whether one of the texts has a placeholder for a peer.
func namesPeer(texts ...string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(text, "{"+peerPrefix) })
}

// argv returns the command with the values of one node.
func (t Template) argv(vars map[string]string) []string {
	if t.shell {
		return []string{"/bin/sh", "-c", fill(t.words[0], vars)}
	}
	out := make([]string, len(t.words))
	for i, w := range t.words {
		out[i] = fill(w, vars)
	}
	return out
}

// check refuses a template with a placeholder that has no value.
func (t Template) check(vars map[string]string) error {
	for _, w := range t.words {
		if err := checkText(w, vars); err != nil {
			return err
		}
	}
	return nil
}

// verbatim returns the command with shell quoting.
func (t Template) verbatim(vars map[string]string) string { return shelltext.Join(t.argv(vars)) }

// variable is an environment variable for a command. Its value comes from a probe that runs just
// before the command. For example, Patroni's switchover needs the leader's name. The value cannot
// be passed as a placeholder, because the shell would then interpret whatever the node has
// answered.
type variable struct {
	name  string
	probe Probe
}

// command parses and validates the command that is configured under key. setting is either the
// command itself, or a table with the keys "command" and "env".
func (p *problems) command(key string, c *Config, setting any) Template {
	table, isTable := setting.(map[string]any)
	if isTable {
		setting = table["command"]
	}
	command, err := templateOf(setting)
	p.add(key, err)
	p.add(key, c.secrets.checkIsNoArgument(command))
	p.checkForEachNode(key, c, c.anyPeer(), command.check)
	if !isTable {
		return command
	}

	probes, hasVariables := table["env"].(map[string]any)
	hasOtherKeys := len(table) > 2 || (len(table) == 2 && !hasVariables)
	if setting == nil || hasOtherKeys {
		p.add(key, errors.New("is a table: want the key command, and optionally env with a probe for each variable"))
	}

	for _, name := range slices.Sorted(maps.Keys(probes)) {
		at := key + ".env." + name
		if !isVariableName(name) {
			p.add(at, errors.New("is not the name of an environment variable"))
		}
		command.variables = append(command.variables, variable{name, p.probe(at, c, probes[name], c.anyPeer())})
	}
	return command
}

func isVariableName(name string) bool {
	return regexp.MustCompile(`^[A-Za-z_]\w*$`).MatchString(name)
}

// texts returns the parts of a command that may have placeholders.
func (t Template) texts() []string {
	all := slices.Clone(t.words)
	for _, v := range t.variables {
		all = append(all, v.probe.texts()...)
	}
	return all
}

// findVariables runs the probes of a command's variables, and returns them as NAME=VALUE.
func (c *Cluster) findVariables(ctx context.Context, t Template, vars map[string]string) ([]string, error) {
	ask := c.prober(ctx, vars)
	var env []string
	for _, v := range t.variables {
		value, err := ask(v.probe)
		if err != nil {
			return nil, fmt.Errorf("the value of $%s is not known: %w", v.name, err)
		}
		env = append(env, v.name+"="+value)
	}
	return env, nil
}

func shellTemplate(command string) Template { return Template{words: []string{command}, shell: true} }

// Value returns the value of a placeholder, such as "host", for the given node. It returns "" if
// the node has no such value.
func (c *Config) Value(node, placeholder string) string {
	m, err := c.member(node)
	if err != nil {
		return ""
	}
	return m.vars[placeholder]
}

// CheckCommand checks a command that is meant for RunForNode. It fails if the command uses a
// placeholder for which some node has no value.
func (c *Config) CheckCommand(command string) error {
	var p problems
	p.checkForEachNode("", c, nil, shellTemplate(command).check)
	if len(p.all) > 0 {
		return p.all[0]
	}
	return nil
}

// RunForNode runs a shell command that does not come from the cluster's Config, such as a roll's
// condition. The command gets the same placeholders and environment as a probe of the given node.
// If it fails, the error is a *roll.CommandError.
func (c *Cluster) RunForNode(ctx context.Context, node, command string, limit time.Duration) (stdout string, _ error) {
	m, err := c.Config.member(node)
	if err != nil {
		return "", err
	}
	return c.run(ctx, shellTemplate(command), m.vars, limit, "TIDAL_NODE="+node)
}
