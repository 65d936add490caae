package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/node/config"
)

const otherSystemsHint = "`tidal context add NAME --profile SYSTEM --node ID=HOST` describes a cluster of etcd, Patroni, NATS or Valkey; " +
	"status, top and roll then work on it"

// guessed returns the hint for a command line that users of other systems try, or "".
func guessed(line string) string {
	for _, g := range []struct{ lines, hint string }{
		{"get|read|kv get", "`tidal rows get TABLE KEY` reads a row"},
		{"put|set|write|kv put", "`tidal rows put TABLE KEY VALUE` writes a row"},
		{"rm|del|delete|kv del|kv delete", "`tidal rows remove TABLE KEY` deletes a row, and `tidal tables remove TABLE` a table"},
		{"ls|list|scan|keys|kv", "`tidal tables list` lists the tables, and `tidal rows list TABLE` the rows of one"},
		{"import|rows import", "`tidal rows load TABLE FILE` writes rows from a file, and `tidal etcd import` copies a running etcd"},
		{"export|dump|rows export|rows dump", "`tidal rows list TABLE -o ndjson` prints all rows, and `tidal backup create FILE` saves all tables"},
		{"watch|tail|follow|rows tail|rows follow", "`tidal rows watch TABLE` prints the changes of a history table"},
		{"txn|transaction", "`tidal rows txn TABLE FILE` runs a transaction"},
		{"count|rows count", "`tidal rows list TABLE --count` counts rows"},
		{"elect|election", "`tidal lock TABLE NAME -- COMMAND` runs a command while it is the leader"},
		{"locks|unlock", "`tidal leases locks TABLE` lists the locks, and `tidal leases remove` takes one away"},
		{"snapshot", "`tidal backup create FILE` saves all tables, and `tidal backup restore FILE` restores them"},
		{"member|members|cluster members|cluster nodes|node status", "`tidal node list` lists the members"},
		{"member remove", "`tidal node remove NODE` removes a member"},
		{
			"member add|cluster join|cluster add|node join|node create",
			"`tidal node add ID=HOST` adds a node over ssh; by hand, start it with `tidal serve --cluster-join URL`",
		},
		{"health|info|endpoint|cluster status|cluster health|cluster info", "`tidal status` shows the cluster, and `tidal check` tests its health"},
		{"upgrade|update|cluster upgrade|node upgrade|roll upgrade", "`tidal roll --binary FILE` upgrades the nodes one by one"},
		{"restart|cluster restart|roll start", "`tidal roll` restarts all nodes, and `tidal node restart NODE` one"},
		{"dashboard", "`tidal top` shows the cluster live"},
		{"logs|audit", "`tidal events` lists what has happened, and who did it"},
		{"start|run|server|agent", "`tidal serve` runs a node, and `tidal dev` a cluster to try things out"},
		{"dev start|dev up", "`tidal dev --dir DIR` starts the cluster"},
		{"ctx|login|config use-context|config get-contexts|config current-context|config set-context", "`tidal context` lists, adds and selects clusters"},
		{"certs list|certs ls|certs show|certs status|certs lint", "`tidal certs check DIR` lists the certificates with their expiry"},
		{"certs remove|certs rm|certs delete", "`tidal certs revoke` takes a client, node/ID, or the ID of an enrolled key or a token"},
		{"certs gen --shared-leaf", "--wildcard '*.DOMAIN' creates one certificate for all nodes; for pods, write '*.SERVICE.NAMESPACE.svc'"},
		{"roll list|roll ls", "`tidal roll history` lists the rolls"},
		{"roll unlock", "`tidal roll abort --force` ends a roll in any state, and releases its lock"},
		{"undo|revert", "`tidal rows revert TABLE --to MOMENT` undoes writes, and `tidal backup restore` brings a table back"},
		{"archive", "`tidal backup run ARCHIVE` keeps an archive of all tables"},
		{"init|cluster init", "`tidal cluster create NAME ID=HOST …` sets a cluster up over ssh, and `tidal certs gen` writes a folder that starts each host"},
		{"rows get --prefix", "`tidal rows list TABLE --prefix PREFIX` reads the rows of a prefix"},
		{"certs gen --san", "--name adds a name to every node's certificate, and --wildcard '*.DOMAIN' covers all hosts of a domain"},
		{"patroni|nats|valkey|postgres|redis|etcd status|etcd roll|etcd top|roll init", otherSystemsHint},
		{"--context", "--cluster selects a context, as in `tidal status --cluster NAME`"},
		{"roll --check|roll plan", "`tidal roll --dry-run` shows the steps and checks, and changes nothing"},
	} {
		if slices.Contains(strings.Split(g.lines, "|"), strings.TrimPrefix(line, "tidal ")) {
			return g.hint
		}
	}
	return ""
}

// commandHint returns the hint for words that follow the command called, and begin with none of its commands.
func commandHint(called string, words []string, commands []*cli.Command) string {
	for n := min(2, len(words)); n > 0; n-- {
		if hint := guessed(called + " " + strings.Join(words[:n], " ")); hint != "" {
			return hint
		}
	}
	if meant := meantCommands(words[0], commands); len(meant) > 0 {
		return "did you mean `" + called + " " + strings.Join(meant, "` or `"+called+" ") + "`?"
	}
	if called == "tidal roll" { // It also runs without a further command, so the word may have been meant as a cluster.
		return "`tidal roll --help` lists the commands, and --cluster selects a cluster"
	}
	return fmt.Sprintf("`%s --help` lists the commands", called)
}

// meantCommands returns the commands that a word may stand for: a synonym, one of a similar name, or those of that name
// one level further down.
func meantCommands(word string, commands []*cli.Command) (meant []string) {
	names := commandNames(commands)
	for _, same := range []string{
		"list ls scan", "remove delete drop rm del", "show get describe info inspect", "create add new make", "put set write",
		"use select switch", "check verify validate", "stop down", "create save", "abort cancel",
	} {
		words := strings.Fields(same)
		if i := slices.IndexFunc(words, func(w string) bool { return slices.Contains(names, w) }); i >= 0 && slices.Contains(words, word) {
			return words[i : i+1]
		}
	}
	if near := config.Nearest(word, names); near != "" {
		return []string{near}
	}
	for _, c := range commands {
		if find(c.Subcommands, word) != nil {
			meant = append(meant, c.Name+" "+word)
		}
	}
	return meant
}

// flagHint returns the hint for a flag that the command called does not have.
func flagHint(called, name string, known []string) string {
	if hint := guessed(called + " " + dashed(name)); hint != "" {
		return hint
	}
	if name != "" && strings.ContainsAny(name[:1], "0123456789.") {
		return "an argument that begins with a dash goes after --, as in `" + called + " … -- -" + name + "`"
	}
	if name == "config" && slices.Contains(known, "endpoint") {
		return "the variable TIDAL_CONFIG selects another operator's file, and --cluster a context in it"
	}
	near := map[string]string{
		"c": "cluster", "context": "cluster", "format": "output", "json": "output", "cacert": "ca",
		"y": "yes", "force": "yes", "data-dir": "node-data",
	}[name]
	if !slices.Contains(known, near) {
		near = config.Nearest(name, slices.Sorted(slices.Values(known)))
	}
	if len(near) > 1 {
		return "did you mean " + dashed(near) + "?"
	}
	return fmt.Sprintf("`%s --help` lists its flags; an argument that begins with a dash goes after --", called)
}
