package recipe

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
)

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
