package valkey

import (
	"context"
	"encoding/json"
	"flag"
	"net"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

var (
	recordAs    = flag.String("record", "", "record the cluster of -nodes as testdata/`NAME`.json")
	recordNodes = flag.String("nodes", "", "the nodes to record, as JSON")
)

// recordedVersions are the folders of testdata.
var recordedVersions = []string{"8.0.1", "9.1.0"}

// recordedQueries implements queries with a recording. live is needed only while it records.
type recordedQueries struct {
	recording *systemtest.Recording
	live      *client
}

func replay(recording *systemtest.Recording) system.Cluster {
	// The recordings for the rules about damage leave out the users and the settings, as a user with few rights would.
	for _, node := range recording.Nodes {
		for _, command := range []string{commandUsers, commandKeptSettings} {
			if _, isRecorded := recording.Answers[node.ID+" "+command]; !isRecorded {
				recording.Answers[node.ID+" "+command] = systemtest.Answer{Error: "NOPERM", IsUnknown: true}
			}
		}
	}

	return &cluster{recipe: system.Recipe{Nodes: recording.Nodes}, queries: recordedQueries{recording: recording}}
}

func (q recordedQueries) ask(ctx context.Context, node system.Node, commands ...string) []system.Reading[string] {
	var answers []system.Reading[string]
	for _, command := range commands {
		text, err := q.recording.Ask(node.ID+" "+command, func() ([]byte, error) {
			answer := q.live.ask(ctx, node, command)[0]
			if answer.Err != nil {
				return nil, answer.Err
			}
			return json.Marshal(withoutUnreadLines(command, answer.Value))
		})

		var lines []string
		if err == nil {
			err = json.Unmarshal(text, &lines)
		}
		answers = append(answers, system.Read(strings.Join(lines, "\r\n"), err))
	}
	return answers
}

// askAt answers as the node does that has the address in the recording.
func (q recordedQueries) askAt(ctx context.Context, _ system.Node, address, command string) system.Reading[string] {
	for _, listed := range q.recording.Nodes {
		if net.JoinHostPort(listed.Values["host"], listed.Values["port"]) == address {
			return q.ask(ctx, listed, command)[0]
		}
	}
	return system.Read("", error(syscall.ECONNREFUSED))
}

// resolve needs no recording, because the recorded nodes have IP addresses.
func (recordedQueries) resolve(_ context.Context, host string) ([]string, error) {
	return []string{host}, nil
}

// withoutUnreadLines shortens the answers that are mostly statistics.
func withoutUnreadLines(command, text string) []string {
	if command != commandInfo && command != commandClusterInfo {
		return regexp.MustCompile(`[^\r\n]+`).FindAllString(text, -1)
	}
	const kept = `\w+_mode|\w+_version|run_id|listener\d|\w*loading|\w+_repl_offset|master_replid|master_link_status|min_slaves\w+|aof_enabled|` +
		`\w+_status|paused_actions|maxmemory|used_memory|mem_not_counted_for_evict|mem_cluster_slot_\w+|blocked_clients|db\d+|cluster_state|` +
		`cluster_slot_migration_active_tasks|` +
		`maxmemory_policy|evicted_keys|master_replid2|number_of_functions|module|sync_full|sync_partial_ok|` +
		`rdb_last_load_keys_loaded|uptime_in_seconds|master_link_down_since_seconds`
	return regexp.MustCompile(`(?m)^(`+kept+`):[^\r\n]*`).FindAllString(text, -1)
}

// record asks a running cluster everything that the rules and the facts can ask. DESIGN.md has the command.
func record(t *testing.T) {
	t.Helper()
	recording := systemtest.Start(t, *recordNodes)
	recipe := system.Recipe{Nodes: recording.Nodes, Getenv: os.Getenv, Timeout: time.Second}
	live := recordedQueries{recording: recording, live: &client{recipe: recipe}}

	// The primaries come first in the recordings, so that a healthy replica is never behind them.
	for _, node := range recording.Nodes {
		live.ask(t.Context(), node, commandInfo, commandClusterInfo, commandNodes, commandSettings, commandUsers, commandKeptSettings)
		live.ask(t.Context(), node, commandCategory+"hash")
	}
	recording.Save(t, *recordAs)
}
