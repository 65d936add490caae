package valkey

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// In the recording, a is the primary of d. Each node has the user
// "app ~orders:* &news -@all +@hash +get (%R~log:* +xrange)", an append-only file and a function.
func TestLossesAfterARestart(t *testing.T) {
	const (
		lostUser   = "the user app; a password of the user app; rights of the user app: .*"
		lostRights = "rights of the user app: ~orders:[^;]*"
		linkToE    = `(\.5:\S+ [^"]*) connected`
	)
	for name, c := range map[string]struct{ node, queries, pattern, replacement, want string }{
		"a user is gone":                 {"d", "^d ACL", "user app", "user other", lostUser},
		"a user is disabled":             {"d", "^d ACL", "app on", "app off", lostUser},
		"a user is deleted everywhere":   {"d", "ACL", "user app", "user other", ""},
		"a disabled user is gone":        {"d", "^d ACL", "user former", "user other", ""},
		"a password differs":             {"d", "^d ACL", "#2", "#3", `a password of the user app \(it has another value now\)`},
		"a password is added":            {"d", "^d ACL", "#2", "#1 #2", ""},
		"a password changes everywhere":  {"d", "ACL", "#2", "#3", ""},
		"a password is demanded":         {"d", "^d ACL", "nopass", "#1", "the login without a password of the user default"},
		"a command is gone":              {"d", "^d ACL", ` \+get`, "", lostRights},
		"a command is taken away":        {"d", "^d ACL", `\+get`, "+get -hset", lostRights},
		"a command is added":             {"d", "^d ACL", `\+get`, "+get +set", ""},
		"all commands are allowed":       {"d", "^d ACL", `-@all \+@hash \+get`, "+@all -flushall", ""},
		"all commands become a few":      {"d", "^d ACL", `\+@all`, "-@all +get", "rights of the user default: .*"},
		"the keys are fewer":             {"d", "^d ACL", `~orders:`, "~orders:eu:", lostRights},
		"the keys are only read":         {"d", "^d ACL", `~orders:`, "%R~orders:", lostRights},
		"the keys are more":              {"d", "^d ACL", `%R~log:`, "~l", ""},
		"a channel is gone":              {"d", "^d ACL", `news`, "other", lostRights},
		"the databases are fewer":        {"d", "^d ACL", `news( alldbs)?`, "news db=1", lostRights},
		"a selector is gone":             {"d", "^d ACL", ` \(.*\)`, "", "rights of the user app: %R~log:.*"},
		"the append-only file is off":    {"d", "^d INFO", "aof_enabled:1", "aof_enabled:0", "the setting appendonly yes"},
		"it may evict":                   {"d", "^d INFO", "noeviction", "volatile-lru", "the setting maxmemory-policy noeviction"},
		"its keys do not fit":            {"d", "^d INFO", "maxmemory:0", "maxmemory:1000", "room for its keys .*"},
		"its keys fit a new limit":       {"d", "^d INFO", "maxmemory:0", "maxmemory:1000000000", ""},
		"its keys fit after evictions":   {"d", "^d INFO", `(?s)maxmemory:0(.*)evicted_keys:0`, "maxmemory:1000000000${1}evicted_keys:5", "room for its keys .*"},
		"a port is gone":                 {"d", "^d INFO", "name=tcp", "name=tls", "its port without TLS"},
		"it has a new id":                {"d", "^d CLUSTER NODES", `"\w+( \S+ myself)`, `"1$1`, "its id in the cluster .*"},
		"a link is gone":                 {"d", "^d CLUSTER NODES", linkToE, "$1 disconnected", `the link to [.\d]+\.5:\d+`},
		"a peer is down":                 {"d", "NODES", linkToE, "$1 disconnected", ""},
		"a replica has fewer keys":       {"d", "^d INFO", `keys=\d+`, "keys=1", ""},
		"a primary is empty":             {"a", "^a INFO", `db0:keys=`, "x:", `keys of shard 0-5460 \(it was at \d+, and is at 0 now\)`},
		"a primary has a few keys less":  {"a", "^a INFO", `keys=\d+`, "keys=70", ""},
		"a primary has lost a function":  {"a", "^a INFO", "functions:1", "functions:0", "functions of shard 0-5460"},
		"keys are purged after takeover": {"a", "^a INFO", `(?s)replid2:0(.*)db0:keys=`, "replid2:1${1}x:", ""},
	} {
		for _, version := range recordedVersions {
			recording := systemtest.Load(t, version+"/with-users")
			restart := func() { recording.Edit(t, c.queries, c.pattern, c.replacement) }
			systemtest.Match(t, version+": "+name, systemtest.Losses(t, replay(recording), c.node, restart), c.want)
		}
	}
}

func TestAllSettingsAreComparedUnderOneName(t *testing.T) {
	const settings = `["appendfsync:always", "hz:10", "notify-keyspace-events:xE", "replica-priority:100", "slave-priority:100", "replicaof:a", "slaveof:a"]`
	for _, c := range []struct{ pattern, replacement, version, accepted, changes string }{
		{"always", "everysec", "9.1.0", "", "appendfsync"},
		{"xE", "gE", "9.1.0", "", "notify-keyspace-events"},
		{"xE", "Ex", "9.1.0", "", ""},
		{"priority:100", "priority:1", "9.1.0", "", "replica-priority"},
		{"priority:100", "priority:1", "9.1.0", "slave-priority", ""},
		{"of:a", "of:b", "9.1.0", "", ""},
		{`"hz:10"`, `"hz:20", "new:1"`, "9.1.1", "", "hz"},
		{`"hz:10"`, `"hz:20", "new:1"`, "9.2.0", "", ""},
		{"always", "everysec", "9.2.0", "", "appendfsync"},
	} {
		recording := systemtest.Load(t, "9.1.0/with-users")
		recording.Answers["d "+commandAllSettings] = systemtest.Answer{Value: []byte(settings)}

		restart := func() {
			recording.Edit(t, `^d CONFIG GET \*`, c.pattern, c.replacement)
			recording.Rewrite("valkey_version:9.1.0", "valkey_version:"+c.version)
		}
		systemtest.Match(t, fmt.Sprint(c), systemtest.Changes(t, replay(recording), "d", restart, strings.Fields(c.accepted)...), c.changes)
	}
}

// The lines are in the form of Valkey 9.2.
func TestRightsFromRolesAreCompared(t *testing.T) {
	withRoles := func() *systemtest.Recording {
		recording := systemtest.Load(t, "9.1.0/with-users")
		recording.Edit(t, "ACL LIST", `"user former`, `"role reader ~* resetchannels -@all +get", `+
			`"role writer ~cart:* resetchannels -@all +set (~audit resetchannels -@all +xadd)", `+
			`"user shop on nopass resetchannels -@all (~own resetchannels -@all +get) role=reader,writer", $0`)
		return recording
	}

	for name, c := range map[string]struct{ pattern, replacement, want string }{
		"a role is weaker":           {` \+set`, "", `rights of the user shop: ~cart:\* -@all \+set`},
		"a role has lost a selector": {` \(~audit[^)]*\)`, "", `rights of the user shop: ~audit -@all \+xadd`},
		"the user has lost a role":   {"role=reader,", "role=", `rights of the user shop: ~\* -@all \+get`},
		"a role is wider":            {`\+set`, "+set +del", ""},
		"a role has another name":    {"writer", "author", ""},
	} {
		restarted := withRoles()
		edit := func(recording *systemtest.Recording) { recording.Edit(t, "^d ACL LIST", c.pattern, c.replacement) }
		systemtest.Match(t, name, systemtest.Losses(t, replay(restarted), "d", func() { edit(restarted) }), c.want)

		unequal := withRoles()
		edit(unequal)
		want := "yes"
		if c.want != "" {
			want = "no: no replica can take over from a: d lacks " + c.want
		}
		systemtest.Match(t, name, systemtest.Verdict(t, replay(unequal), stopOf("a")), want)
	}
}

func TestUnknownWordInTheListOfUsersIsNotCompared(t *testing.T) {
	for _, version := range recordedVersions {
		recording := systemtest.Load(t, version+"/with-users")
		if unread := replay(recording).Facts(t.Context(), "d").Unread; len(unread) > 0 {
			t.Errorf("%s: %v", version, unread)
		}

		recording.Edit(t, "ACL LIST", `"user app on`, `"group ops ~*", $0 token=secret`)
		set := replay(recording).Facts(t.Context(), "d")
		systemtest.Match(t, version, set.WhyUnread(kindUnknownRules), `ACL LIST has words that tidal does not know: "group", "token"`)

		effects, err := replay(recording).MayStop(t.Context(), stopOf("a"))
		systemtest.Match(t, version, fmt.Sprint(effects.Unchecked, err), `.*all rules of its primary's users ACL LIST has words .*<nil>`)
	}
}

func TestCanaryTellsDeletedKeysFromLostOnes(t *testing.T) {
	const lostKeys = "keys of shard 0-5460 .*"
	for name, c := range map[string]struct {
		stored, info  string
		earlierLosses int
		want          string
	}{
		"the keys are deleted":        {"7", "uptime_in_seconds:5", 0, ""},
		"the store is empty":          {"", "uptime_in_seconds:5", 0, lostKeys},
		"the store is older":          {"6", "uptime_in_seconds:5", 0, lostKeys},
		"the canary began after it":   {"7", "uptime_in_seconds:5000", 0, lostKeys},
		"the canary has begun anew":   {"7", "uptime_in_seconds:5", 3, lostKeys},
		"an eviction may hide a loss": {"7", `uptime_in_seconds:5", "evicted_keys:1`, 0, lostKeys},
	} {
		recording := systemtest.Load(t, "9.1.0/with-users")
		key := keyInShard(&entry{slots: []slotRange{{first: 0, last: 5460}}})
		recording.Answers["a GET "+key] = systemtest.Answer{Value: fmt.Appendf(nil, "[%q]", c.stored)}

		recorded := replay(recording)
		saved := fmt.Appendf(nil, `{"version": 1, "counters": {%q: 7}, "renewed_at": %q, "lost": %d}`,
			strings.TrimPrefix(key, canaryPrefix), time.Now().Add(-time.Minute).Format(time.RFC3339), c.earlierLosses)
		if err := recorded.Canary().Begin(system.CanaryStart{Earlier: saved}); err != nil {
			t.Fatal(err)
		}

		restart := func() { recording.Edit(t, "^a INFO", `db0:keys=[^"]*`, c.info) }
		systemtest.Match(t, name, systemtest.Losses(t, recorded, "a", restart), c.want)
	}
}

func TestResumedRollSaysThatItCannotCompareTheID(t *testing.T) {
	const room = 1 << 20
	stored := facts.NewBaseline(replay(systemtest.Load(t, "9.1.0/with-users")).Facts(t.Context(), "d")).Store(room)
	systemtest.Match(t, "the notes", strings.Join(stored.Baseline().NotCompared, "; "), "some values of the node ids[^;]*; some values of the users[^;]*")
}

func TestUserThatNoOtherNodeHasIsLostUnlessARunningOneHasDroppedIt(t *testing.T) {
	alone := systemtest.Load(t, "9.1.0/with-users")
	alone.Edit(t, "^[^d] ACL", "user app", "user other")
	restart := func() { alone.Edit(t, "ACL", "user app", "user other") }
	systemtest.Match(t, "only d had it", systemtest.Losses(t, replay(alone), "d", restart), "the user app; .*")

	together := systemtest.Load(t, "9.1.0/with-users")
	restartAll := func() {
		together.Edit(t, "ACL", "user app", "user other")
		together.Edit(t, "INFO", "run_id:", "run_id:new")
	}
	systemtest.Match(t, "all have restarted", systemtest.Losses(t, replay(together), "d", restartAll), "the user app; .*")
}

func TestForbiddenCommandsAreUnreadWithTheirRight(t *testing.T) {
	recording := systemtest.Load(t, "9.1.0/with-users")
	recording.Answers["d "+commandUsers] = systemtest.Answer{Error: "NOPERM User tidal has no permissions", IsUnknown: true}
	recording.Answers["d "+commandKeptSettings] = systemtest.Answer{Error: "ERR unknown command", IsUnknown: true}

	unread := replay(recording).Facts(t.Context(), "d").Unread
	systemtest.Match(t, "the causes", fmt.Sprint(unread), `\[{users .* \+acl\|list}\]`)
	systemtest.Match(t, "the losses", systemtest.Losses(t, replay(recording), "d", func() {}), "")
}

func TestNoNameOfAFactHasAPassword(t *testing.T) {
	const password, beginningOfHash = "hunter2", "2bb80d53"
	recording := systemtest.Load(t, "9.1.0/with-users")
	recording.Edit(t, "CONFIG", "requirepass:", "requirepass:"+password)

	for _, fact := range replay(recording).Facts(t.Context(), "d").Facts {
		if strings.Contains(fact.Name+fact.Secret, password) || strings.Contains(fact.Name, beginningOfHash) {
			t.Errorf("%q tells a secret", fact.Name)
		}
	}
}

func FuzzUsersOfValkey(f *testing.F) {
	f.Add("user app on #1 ~a:* %W~b) &c db=0,1 -@all +@read +config|get (%R~log:* -@all +xrange)")
	f.Add("role r ~a:* -@all +get (~b +set)\nuser app on -@all (~c +get) role=r,missing")
	f.Fuzz(func(t *testing.T, text string) {
		users, _ := parseUsers(text)
		for _, user := range users {
			for _, rules := range user.selectors {
				if !rules.covers(rules, func(category string) []string { return []string{category} }) {
					t.Errorf("%q does not cover itself", rules)
				}
			}
		}
	})
}
