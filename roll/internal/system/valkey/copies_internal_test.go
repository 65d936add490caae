package valkey

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// changingQueries edits the recorded answers. It tells edit how often the same query was made before.
type changingQueries struct {
	queries

	edit func(query string, look int, answer string) string

	mu    sync.Mutex
	looks map[string]int
}

func (c *changingQueries) ask(ctx context.Context, node system.Node, commands ...string) []system.Reading[string] {
	answers := c.queries.ask(ctx, node, commands...)

	c.mu.Lock()
	defer c.mu.Unlock()
	for i, command := range commands {
		query := node.ID + " " + command
		answers[i].Value = c.edit(query, c.looks[query], answers[i].Value)
		c.looks[query]++
	}
	return answers
}

func replayChanging(t *testing.T, edit func(query string, look int, answer string) string) *cluster {
	t.Helper()
	replayed := replay(systemtest.Load(t, "9.1.0/healthy")).(*cluster)
	replayed.queries = &changingQueries{queries: replayed.queries, edit: edit, looks: map[string]int{}}
	return replayed
}

func TestReplicaAtThePositionOfItsPrimaryMustHaveItsKeys(t *testing.T) {
	const differs = "no: the copies of shard 0-5460 differ at the same position: .*"

	// Under writes, d is 600 bytes behind a at each look, and each look is 60,000 bytes further.
	for name, c := range map[string]struct {
		isBusy                 bool
		keysPerLook, extraKeys int
		equalFromLook          int
		node, want             string
	}{
		"d lacks keys":                 {extraKeys: -1, node: "a", want: differs},
		"d lacks keys, and may stop":   {extraKeys: -1, node: "d", want: "yes: the copies .*"},
		"d has more keys":              {extraKeys: 1, node: "a", want: differs},
		"d has more keys, and stops":   {extraKeys: 1, node: "d", want: "loss: shard 0-5460 may lose the keys that only d has.*"},
		"another shard is not touched": {extraKeys: -1, node: "b", want: "yes"},
		"the difference passes":        {extraKeys: -1, equalFromLook: system.LooksAtADifference - 1, node: "a", want: "yes"},
		"a growing shard":              {isBusy: true, keysPerLook: 2000, extraKeys: -20, node: "a", want: "yes"},
		"a growing shard lacks keys":   {isBusy: true, keysPerLook: 2000, extraKeys: -500, node: "a", want: differs},
		"a busy shard lacks a key":     {isBusy: true, extraKeys: -1, node: "a", want: differs},
	} {
		replayed := replayChanging(t, func(query string, look int, answer string) string {
			if query != "a INFO" && query != "d INFO" {
				return answer
			}

			offset, keys := 5000, 1000+look*c.keysPerLook
			if c.isBusy {
				offset += 60_000 * look
			}
			if query == "d INFO" && c.isBusy {
				offset -= 600
			}
			if query == "d INFO" && (c.equalFromLook == 0 || look < c.equalFromLook) {
				keys += c.extraKeys
			}
			answer = regexp.MustCompile(`(master|slave)_repl_offset:\d+`).ReplaceAllString(answer, fmt.Sprint("${1}_repl_offset:", offset))
			return strings.Replace(answer, "keys=100,", fmt.Sprintf("keys=%d,", keys), 1)
		})
		systemtest.Match(t, name, systemtest.Verdict(t, replayed, stopOf(c.node)), c.want)
	}
}

func TestLooksThatProveNothingDoNotClearAReplica(t *testing.T) {
	const differs = "the copies of shard 0-5460 differ .*"

	// The count of a swings by more than d lacks. d is 30,000 bytes behind, except at the close looks.
	for name, c := range map[string]struct {
		closeLooks                []int
		closeDistance, lackedKeys int
		logsIn                    bool
		want                      string
	}{
		"status sees a hole":       {[]int{2, 7, 9}, 600, 1000, false, `\[\] ` + differs},
		"a roll sees it late":      {[]int{9, 11, 13}, 600, 1000, true, `\[\] ` + differs},
		"two proofs are too few":   {[]int{2, 7}, 600, 1000, true, ".*whether d has as many keys as its primary a.* <nil>"},
		"no look shows agreement":  {nil, 0, 0, true, ".*whether d has as many keys as its primary a.* <nil>"},
		"one look shows agreement": {[]int{9}, 0, 0, true, `\[\] <nil>`},
	} {
		replayed := replayChanging(t, func(query string, look int, answer string) string {
			if query != "a INFO" && query != "d INFO" {
				return answer
			}

			offset, keys := 100_000*(look+1), 20_000+2000*(look%2)
			if query == "d INFO" {
				distance := 30_000
				if slices.Contains(c.closeLooks, look) {
					distance = c.closeDistance
				}
				offset -= distance
				keys -= c.lackedKeys
			}
			answer = regexp.MustCompile(`(master|slave)_repl_offset:\d+`).ReplaceAllString(answer, fmt.Sprint("${1}_repl_offset:", offset))
			return regexp.MustCompile(`keys=100,expires=\d+`).ReplaceAllString(answer, fmt.Sprintf("keys=%d,expires=%[1]d", keys))
		})

		effects, err := replayed.MayStop(t.Context(), system.Question{Nodes: []string{"a"}, LogsIn: c.logsIn})
		aboutKeys := slices.DeleteFunc(effects.Unchecked, func(u system.Unchecked) bool { return !strings.Contains(u.Question, "keys") })
		systemtest.Match(t, name, fmt.Sprint(aboutKeys, err), c.want)
	}
}

func TestUnfitReplicaGetsItsOwnWayOn(t *testing.T) {
	const rebuild = "stop d, delete its snapshot .*"
	for name, c := range map[string]struct{ queries, pattern, replacement, shortage, want string }{
		"more keys":       {"^d INFO", `keys=(\d+),`, "keys=9${1},", "", "differ .* from d to a, and then " + rebuild},
		"fewer functions": {"^d INFO", `number_of_functions:\d+`, "number_of_functions:0", "", `d has fewer functions .*Hint:"` + rebuild},
		"a full disk":     {"^d INFO", "maxmemory:0", "maxmemory:1000000000", "no room", `d has a full disk.*Hint:"make room on the disk of d".*`},
	} {
		recording := systemtest.Load(t, "9.1.0/with-users")
		recording.Edit(t, c.queries, c.pattern, c.replacement)
		replayed := replay(recording).(*cluster)
		replayed.recipe.MachineOf = func(string) system.Machine { return systemtest.StoreMachine{Shortage: c.shortage} }

		_, err := replayed.MayStop(t.Context(), system.Question{Nodes: []string{"a"}, LogsIn: true})
		systemtest.Match(t, name, fmt.Sprintf("%#v", err), ".*"+c.want)
	}
}

func TestSuccessorMustHaveTheLevelOfASetting(t *testing.T) {
	for level, want := range map[string]string{"1": "no: .* d lacks the setting min-replicas-to-write", "2": "yes", "3": "yes"} {
		recording := systemtest.Load(t, "9.1.0/with-users")
		recording.Edit(t, "^a CONFIG", `min-replicas-to-write:\d+`, "min-replicas-to-write:2")
		recording.Edit(t, "^d CONFIG", `min-replicas-to-write:\d+`, "min-replicas-to-write:"+level)
		systemtest.Match(t, level, systemtest.Verdict(t, replay(recording), stopOf("a")), want)
	}
}

func TestCutOffReplicaWithTheOnlyCopyIsALoss(t *testing.T) {
	const loss = "loss: shard 0-5460 may lose the keys that only d has.*"
	for name, c := range map[string]struct{ history, keys, want string }{
		"the primary is empty":         {"master_replid:new", "0", loss},
		"the primary has fewer keys":   {"master_replid:new", "7", loss},
		"it was empty, and has grown":  {`master_replid:new", "rdb_last_load_keys_loaded:0", "uptime_in_seconds:1`, "500", loss},
		"it has loaded its files":      {`master_replid:new", "rdb_last_load_keys_loaded:101`, "101", "yes"},
		"it has loaded older files":    {`master_replid:new", "master_replid2:${1}", "second_repl_offset:3487`, "101", loss},
		"it continues the history":     {`master_replid:new", "master_replid2:${1}", "second_repl_offset:3488`, "7", "yes"},
		"it has only deleted its keys": {"master_replid:${1}", "0", "yes"},
	} {
		recording := systemtest.Load(t, "9.1.0/d-cannot-log-in")
		recording.Edit(t, "^a INFO", `"second_repl_offset:-1",`, "")
		recording.Edit(t, "^a INFO", `(?s)master_replid:(\w+)(.*)keys=101`, c.history+"${2}keys="+c.keys+",")
		recording.Edit(t, "^a INFO", ",,", ",")
		systemtest.Match(t, name, systemtest.Verdict(t, replay(recording), stopOf("d")), c.want)
	}
}

func TestSuccessorMustHaveWhatClientsUse(t *testing.T) {
	const lacks = "no: no replica can take over from a: d lacks "
	for name, c := range map[string]struct{ queries, pattern, replacement, want string }{
		"a user":                    {"^d ACL", "user app", "user other", lacks + "the user app, .* and 1 more"},
		"a password":                {"^d ACL", "#2", "#3", lacks + "a password of the user app"},
		"a right":                   {"^d ACL", ` \+get`, "", lacks + "rights of the user app: .*"},
		"a further password":        {"^d ACL", "#2", "#1 #2", "yes"},
		"a wider right":             {"^d ACL", `\+get`, "+get +set", "yes"},
		"a module":                  {"^a INFO", "name=lua", "name=json", lacks + "the module json"},
		"a policy":                  {"^d INFO", "noeviction", "allkeys-lru", lacks + "the setting maxmemory-policy noeviction, .*"},
		"a sync":                    {"^d CONFIG", "appendfsync:always", "appendfsync:everysec", lacks + "the setting appendfsync always"},
		"only the replica persists": {"^a INFO", "aof_enabled:1", "aof_enabled:0", "yes"},
	} {
		recording := systemtest.Load(t, "9.1.0/with-users")
		recording.Edit(t, c.queries, c.pattern, c.replacement)
		replayed := replay(recording).(*cluster)
		systemtest.Match(t, name, systemtest.Verdict(t, replayed, stopOf("a")), c.want)

		if _, err := replayed.chooseSuccessor(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"d"}}); (err == nil) != (c.want == "yes") {
			t.Errorf("%s: the handover says %v", name, err)
		}
		systemtest.Match(t, name+" in the last look", systemtest.Verdict(t, replayed, system.Question{Nodes: []string{"a"}, IsLastLook: true}), "yes")

		replayed.recipe.Tolerance = func(facts.Fact) bool { return true }
		systemtest.Match(t, name+", once accepted", systemtest.Verdict(t, replayed, stopOf("a")), "yes")

		replayed.recipe.Tolerance = nil
		replayed.rememberHandover("d", "a")
		systemtest.Match(t, name+" on the way back", systemtest.Verdict(t, replayed, stopOf("a")), "yes")
	}
}

func TestSuccessorThatDiffersHarmlesslyGetsAWarning(t *testing.T) {
	for name, c := range map[string]struct{ queries, pattern, replacement, want string }{
		"a limit that fits":   {"^d INFO", "maxmemory:0", "maxmemory:1000000000", "yes: d takes over from a with another maxmemory .*"},
		"the same limit":      {"INFO", "maxmemory:0", "maxmemory:1000000000", "yes"},
		"a reluctant replica": {"^d CLUSTER NODES", "myself,slave", "myself,slave,nofailover", "yes: d .* despite its cluster-replica-no-failover.*"},
	} {
		recording := systemtest.Load(t, "9.1.0/with-users")
		recording.Edit(t, c.queries, c.pattern, c.replacement)
		systemtest.Match(t, name, systemtest.Verdict(t, replay(recording), stopOf("a")), c.want)
	}
}

func TestUsersThatTidalMayNotReadAreUnchecked(t *testing.T) {
	effects, err := replay(systemtest.Load(t, "9.1.0/healthy")).MayStop(t.Context(), stopOf("a"))
	systemtest.Match(t, "without the right", fmt.Sprint(effects.Unchecked, err), `.*users of its primary .* right \+acl\|list.* <nil>`)

	recording := systemtest.Load(t, "9.1.0/with-users")
	recording.Answers["d "+commandUsers] = systemtest.Answer{Error: system.ErrTimeout.Error()}
	systemtest.Match(t, "without an answer", systemtest.Verdict(t, replay(recording), stopOf("a")), "no: .* d cannot be compared .*")
}

func TestMachinesOfAShardAreAsked(t *testing.T) {
	for _, c := range []struct {
		recording string
		machine   systemtest.StoreMachine
		want      string
	}{
		{"with-users", systemtest.StoreMachine{Shortage: "no room"}, "no: .* d has a full disk: no room"},
		{"with-users", systemtest.StoreMachine{}, "yes"},
		{"a-alone-with-log", systemtest.StoreMachine{ErasingSetting: "PrivateTmp=yes"}, `loss: .* saves to .* \(PrivateTmp=yes\) .*`},
		{"a-alone-with-log", systemtest.StoreMachine{}, "outage: [^:]*"},
	} {
		replayed := replay(systemtest.Load(t, "9.1.0/"+c.recording)).(*cluster)
		replayed.recipe.MachineOf = func(string) system.Machine { return c.machine }
		systemtest.Match(t, c.recording, systemtest.Verdict(t, replayed, system.Question{Nodes: []string{"a"}, LogsIn: true}), c.want)
	}
}

func TestSlotsMustHaveStoodStill(t *testing.T) {
	const moved = "no: slots have moved between the shards in the last seconds"
	const never = 1000

	for name, c := range map[string]struct {
		movesAtLook int
		logsIn      bool
		want        string
		leastTime   time.Duration
		mostTime    time.Duration
	}{
		"a roll waits":             {never, true, "yes", slotsStillTime, slotsStillTime + time.Second},
		"a roll sees a slow move":  {8, true, moved, 0, time.Minute},
		"status looks twice":       {never, false, "yes", 0, pauseBetweenLooks},
		"status sees a quick move": {1, false, moved, 0, time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			// A slot moves from b to c, so a rebalancing may turn to a next.
			replayed := replayChanging(t, func(_ string, look int, answer string) string {
				if look < c.movesAtLook {
					return answer
				}
				return strings.NewReplacer("5461-10922", "5461-10921", "10923-16383", "10922-16383").Replace(answer)
			})
			replayed.pause = pauseBetweenLooks
			replayed.slots.stillTime = slotsStillTime

			start := time.Now()
			systemtest.Match(t, name, systemtest.Verdict(t, replayed, system.Question{Nodes: []string{"a"}, LogsIn: c.logsIn}), c.want)
			if took := time.Since(start); took < c.leastTime || took > c.mostTime {
				t.Errorf("%s: the answer has taken %s", name, took)
			}
		})
	}

	openOnce := replayChanging(t, func(query string, look int, answer string) string {
		if query == "a INFO" && look == 0 {
			return answer + "\r\nmem_cluster_slot_export:1664"
		}
		return answer
	})
	systemtest.Match(t, "a gap between two slots", systemtest.Verdict(t, openOnce, stopOf("a")), "no: a slot is moving .*")
}
