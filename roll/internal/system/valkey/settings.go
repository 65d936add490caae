package valkey

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/gomodule/redigo/redis"

	"tidal/roll/internal/facts"
)

// This file reads all settings of a node.

const (
	commandAllSettings = "CONFIG GET *"
	commandList        = "COMMAND LIST"
	commandDetails     = "COMMAND INFO"
)

// Settings implements system.Inspectable.
func (c *cluster) Settings(ctx context.Context, id string) []facts.Page {
	listed := c.recipe.Node(id)
	answers := c.queries.ask(ctx, listed, commandInfo, commandAllSettings, commandList)
	info, config, commands := parseFields(answers[0].Value), answers[1], answers[2]
	version := (&node{info: info}).version()

	settings := facts.Page{Kind: "settings", Version: version, Err: explainUnread(config.Err, "CONFIG GET", "+config|get")}
	addSettings(&settings, parseFields(config.Value))

	// The list has a renamed command under its former name. Only a question by that name shows that clients miss it.
	if commands.Err == nil {
		names := slices.DeleteFunc(strings.Fields(commands.Value), func(name string) bool { return strings.Contains(name, "|") })
		commands = c.queries.ask(ctx, listed, commandDetails+" "+strings.Join(slices.Sorted(slices.Values(names)), " "))[0]
	}
	offered := facts.Page{Kind: "commands", Version: version, Err: explainUnread(commands.Err, "COMMAND", "+command|list or +command|info")}
	for name := range strings.FieldsSeq(commands.Value) {
		offered.Add("commands."+name, "", facts.OriginUnknown, "rename-command", "loadmodule")
	}

	return []facts.Page{settings, offered}
}

// addSettings adds each setting once, under its present name.
func addSettings(page *facts.Page, all fields) {
	aliases := map[string][]string{}
	var names []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		present := presentNameOf(name)
		if _, isShown := all[present]; isShown && present != name {
			aliases[present] = append(aliases[present], name)
		} else if name != "replicaof" { // It follows the role.
			names = append(names, name)
		}
	}

	// An upgrade changes the defaults of other settings, but has never switched one of these.
	keepDataOrAccess := append(strings.Fields(commandKeptSettings), "appendonly", "maxmemory", "maxmemory-policy", "timeout", "bind")
	for _, name := range names {
		origin := facts.OriginUnknown
		if slices.Contains(keepDataOrAccess, name) {
			origin = facts.OriginOperator
		}

		// CONFIG REWRITE and CONFIG SET may leave the flags of the events in another order.
		value := all[name]
		if name == "notify-keyspace-events" {
			value = string(slices.Sorted(slices.Values([]byte(value))))
		}
		page.Add(name, value, origin, aliases[name]...)
	}
}

// presentNameOf returns the name that has replaced a former one. CONFIG GET lists a setting under both.
func presentNameOf(name string) string {
	return strings.NewReplacer(
		"slave", "replica", "master", "primary", "ziplist", "listpack", "_", "-",
		"lua-time-limit", "busy-reply-threshold",
		"slowlog-log-slower-than", "commandlog-execution-slower-than",
		"slowlog-max-len", "commandlog-slow-execution-max-len",
	).Replace(name)
}

// namesOfKnownCommands returns a line for each command that an answer to COMMAND INFO describes.
func namesOfKnownCommands(descriptions []any) (string, error) {
	var names []string
	for _, description := range descriptions {
		if description == nil {
			continue
		}

		var name string
		parts, err := redis.Values(description, nil)
		if err == nil {
			_, err = redis.Scan(parts, &name)
		}
		if err != nil {
			return "", err
		}
		names = append(names, name)
	}
	return strings.Join(names, "\r\n"), nil
}

// Folders implements system.Inspectable.
func (c *cluster) Folders(ctx context.Context, id string) (map[string]string, error) {
	answer := c.queries.ask(ctx, c.recipe.Node(id), commandKeptSettings)[0]
	if answer.Err != nil {
		return nil, explainUnread(answer.Err, "CONFIG GET", "+config|get")
	}
	return map[string]string{"data folder": parseFields(answer.Value)["dir"]}, nil
}
