package etcd

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system/systemtest"
)

// lossesAfter compares a node before and after a change of the recorded answers, as a roll does.
func lossesAfter(t *testing.T, recording *systemtest.Recording, node string, change func()) string {
	t.Helper()
	source := replay(recording)
	baseline := facts.NewBaseline(source.Facts(t.Context(), node))

	change()
	acceptsNothing := func(facts.Fact) bool { return false }
	return strings.Join(baseline.Compare(t.Context(), source, node, acceptsNothing), "; ")
}

// Node b restarts in each case.
func TestOnlyWhatTheMemberAloneHasLostIsALoss(t *testing.T) {
	const (
		ofB      = ` http://[\d.]+\.2:`
		ofOthers = ` http://[\d.]+\.[13]:`
		links    = `its link to member a .*; its link to member c .*`
	)
	cases := []struct{ name, query, pattern, replacement, losses string }{
		{"another cluster", "status" + ofB, `"clusterId": "\d+"`, `"clusterId": "1"`, "its place in the cluster .*"},
		{"an older revision", "status" + ofB, `"revision": "\d+"`, `"revision": "1"`, "its revision .*"},
		{"a newer revision", "status" + ofB, `"revision": "\d+"`, `"revision": "99"`, ""},
		{"it reaches no peer", "metrics" + ofB, `} 1`, `} 0`, links},
		{"no peer reaches it", "metrics" + ofOthers, `} 1`, `} 0`, links},
		{"keys are gone there", "keys" + ofB, `"count": "3"`, `"count": "2"`, "keys that the other members have"},
		{"keys are gone everywhere", "keys", `"count": "3"`, `"count": "2"`, ""},
		{"a user is gone there", "rights" + ofB, `"the user app",`, "", "the user app"},
		{"a user is gone everywhere", "rights", `"the user app",`, "", ""},
		{"logins are off there", "authentication" + ofB, `true`, `false`, "its demand for a login"},
		{"logins are off everywhere", "authentication", `true`, `false`, ""},
	}
	for _, c := range cases {
		recording := systemtest.Load(t, "3.7.3/with-users")
		losses := lossesAfter(t, recording, "b", func() { recording.Edit(t, c.query, c.pattern, c.replacement) })
		systemtest.Match(t, c.name, losses, c.losses)
	}
}

func TestFlagsAndShownSettingsAreCompared(t *testing.T) {
	const started = `"--name", "b", "--max-request-bytes=100"`
	for _, c := range []struct{ arguments, quota, changes string }{
		{`"--max-request-bytes", "100", "--name=b"`, "2.", ""},
		{`"--name", "b", "--max-request-bytes=99"`, "2.", "max-request-bytes"},
		{`"--name", "b", "--strict-reconfig-check"`, "2.", `max-request-bytes \(removed\); strict-reconfig-check \(added\)`},
		{started, "1.", "quota-backend-bytes"},
	} {
		recording := systemtest.Load(t, "3.7.3/with-users")
		startWith(recording, started)

		changes := systemtest.Changes(t, replay(recording), "b", func() {
			startWith(recording, c.arguments)
			recording.Rewrite(`bytes 2\.`, "bytes "+c.quota)
		})
		systemtest.Match(t, c.arguments, changes, c.changes)
	}
}

func startWith(recording *systemtest.Recording, arguments string) {
	page := `{"cmdline": ["etcd", ` + arguments + `]}`
	recording.Answers["variables "+recording.Nodes[1].Values["url"]+"/debug/vars"] = systemtest.Answer{Value: []byte(page)}
}

func TestAdvertisedAddressThatAnsweredMustAnswerAgain(t *testing.T) {
	const (
		second = "http://second.example.com:2379"
		loss   = "its address for clients " + second
	)
	accepts, refuses := systemtest.Answer{}, systemtest.Answer{Error: "connection refused"}
	cases := []struct {
		name                    string
		before, after           systemtest.Answer
		advertisedAfter, losses string
	}{
		{"it stays open", accepts, accepts, second, ""},
		{"it never answered", refuses, refuses, second, ""},
		{"it is closed", accepts, refuses, second, loss},
		{"it is no longer advertised", accepts, accepts, "http://third.example.com:2379", loss},
	}
	for _, c := range cases {
		recording := systemtest.Load(t, "3.7.3/with-users")
		recording.Edit(t, "members", `"`+recording.Nodes[1].Values["url"]+`"`, `$0, "`+second+`"`)
		recording.Answers["dial "+second] = c.before

		losses := lossesAfter(t, recording, "b", func() {
			recording.Answers["dial "+second] = c.after
			if c.advertisedAfter != second {
				recording.Edit(t, "members", second, c.advertisedAfter)
			}
		})
		systemtest.Match(t, c.name, losses, c.losses)
	}
}

func TestSamePortForClientsHasOneNameOnAllMembers(t *testing.T) {
	onFirst := nameOfClientURL("http://10.0.0.1:4001", []string{"https://10.0.0.1:2380"})
	onSecond := nameOfClientURL("http://10.0.0.2:4001", []string{"https://10.0.0.2:2380"})

	systemtest.Match(t, "the first member", onFirst, "its address for clients with http on port 4001")
	systemtest.Match(t, "the second member", onSecond, onFirst)
}

func TestLinkToAMemberThatIsDownIsNoLoss(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/with-users")
	urlOfC := recording.Nodes[2].Values["url"]
	idOfC := replay(recording).(*cluster).observeMember(t.Context(), "c", urlOfC).id

	losses := lossesAfter(t, recording, "b", func() {
		maps.DeleteFunc(recording.Answers, func(query string, _ systemtest.Answer) bool { return strings.Contains(query, urlOfC) })
		recording.Edit(t, "metrics", fmt.Sprintf(`(%x\\"}) 1`, idOfC), "$1 0")
	})
	systemtest.Match(t, "the losses of b", losses, "")
}

func TestUsersThatTidalMayNotReadAreUnread(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/with-users")
	recording.Answers["rights "+recording.Nodes[1].Values["url"]] = systemtest.Answer{Error: "it needs the role root", IsUnknown: true}

	set := replay(recording).Facts(t.Context(), "b")
	systemtest.Match(t, "why the users are unread", set.WhyUnread(kindAccessRights), ".*the role root")
}

func TestMembersThatTheRecipeLacksAreListed(t *testing.T) {
	const member = `{[de] [\d.]+ \d+}`
	for name, want := range map[string]string{
		"healthy":           "",
		"c-down":            "",
		"two-unlisted":      member + " " + member,
		"two-unlisted-down": member + " " + member,
		"voter-not-started": `{ [\d.]+ }`,
	} {
		unlisted, err := replay(systemtest.Load(t, "3.7.3/"+name)).UnlistedMembers(t.Context())
		systemtest.Match(t, name, fmt.Sprint(unlisted, err), `\[`+want+`\] <nil>`)
	}
}

func FuzzQuotaInMetrics(f *testing.F) {
	f.Add("etcd_server_quota_backend_bytes 2.147483648e+09")
	f.Add("etcd_server_quota_backend_bytes 1e+99")
	f.Fuzz(func(t *testing.T, metrics string) {
		if quota, _ := quotaIn(metrics); quota < 0 {
			t.Errorf("the quota is %d", quota)
		}
	})
}
