package profile_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/commands/roll/profile"
)

// runWith runs a profile's command with shell scripts as stand-ins for its programs. It returns the output, which
// ends with "failed" if the command does. Callers are not parallel: a script that was just written may be busy in a
// forked child.
func runWith(t *testing.T, c profile.Cluster, what string, programs map[string]string, env ...string) string {
	t.Helper()
	dir := t.TempDir()
	for name, script := range programs {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	_, commands := planned(t, c)
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", strings.ReplaceAll(commands[what], "{peer.cli}", "peer-cli"))
	cmd.Env = append([]string{"PATH=" + dir + ":" + os.Getenv("PATH")}, env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		out = append(out, "failed"...)
	}
	return strings.TrimSpace(string(out))
}

func TestProgramsGetCredentialsButNoOtherSettings(t *testing.T) {
	const settings = "ETCDCTL_ENDPOINTS ETCDCTL_WRITE_OUT ETCDCTL_CACERT HTTPS_PROXY"
	for _, tc := range []struct {
		cluster                   profile.Cluster
		what, program, drop, keep string
	}{
		{profile.Cluster{Profile: "etcd"}, "canary", "etcdctl", "ETCDCTL_DISCOVERY_SRV", "ETCDCTL_CACERT ETCDCTL_PASSWORD ETCDCTL_USER"},
		{profile.Cluster{Profile: "etcd", CA: "/ca"}, "safe", "etcdctl", settings, "ETCDCTL_CERT ETCDCTL_KEY"},
		{profile.Cluster{Profile: "etcd", CA: "/ca", Cert: "/c", Key: "/k"}, "drain", "etcdctl", settings + " ETCDCTL_CERT ETCDCTL_KEY", "ETCDCTL_USER"},
		{profile.Cluster{Profile: "nats"}, "canary", "nats", "NATS_URL NATS_CONTEXT NATS_SOCKS_PROXY", "NATS_CREDS NATS_PASSWORD"},
		{profile.Cluster{Profile: "valkey"}, "safe", "valkey-cli", "FAKETTY", "REDISCLI_AUTH"},
	} {
		seen := filepath.Join(t.TempDir(), "seen")
		var env []string
		for name := range strings.FieldsSeq(tc.drop + " " + tc.keep) {
			env = append(env, name+"=exported")
		}
		runWith(t, tc.cluster, tc.what, map[string]string{tc.program: "env | sed -n 's/=exported$//p' | sort >'" + seen + "'"}, env...)
		got, err := os.ReadFile(seen)
		if err != nil || strings.Join(strings.Fields(string(got)), " ") != tc.keep {
			t.Errorf("%s of %+v gets %q, want %s: %v", tc.what, tc.cluster, got, tc.keep, err)
		}
	}
}

func TestCurlSkipsItsFileAndProxies(t *testing.T) {
	for _, name := range []string{"nats", "patroni"} {
		got := runWith(t, profile.Cluster{Profile: name}, "safe", map[string]string{"curl": `echo "$*" >&2; exit 7`})
		if !strings.HasPrefix(got, "-q ") || !strings.Contains(got, " --noproxy * ") {
			t.Errorf("%s runs curl %s", name, got)
		}
	}
}

func TestEtcdIsSafeByItsVoters(t *testing.T) {
	const etcdctl = `case $* in
*"member list") printf '%b' "$MEMBERS" ;;
*down*|*learner*) echo "one is unhealthy"; exit 1 ;;
esac`
	const voter = `1, started, a, http://p, http://up,http://up2, false\n`
	const three = voter + voter + voter
	const learner = `2, started, b, http://p, http://learner, true\n`
	for members, want := range map[string]string{
		three + learner: "",
		three + `2, unstarted, , http://p, , true\n`:            "",
		three + `2, unstarted, , http://p, , false\n`:           "a voter has not started\nfailed",
		three + `2, started, b, http://p, http://down, false\n`: "one is unhealthy\nfailed",
		voter + voter + learner:                                 "it is one of two voters, and the other has no quorum alone\nfailed",
	} {
		if got := runWith(t, profile.Cluster{Profile: "etcd"}, "safe", map[string]string{"etcdctl": etcdctl}, "MEMBERS="+members); got != want {
			t.Errorf("%s: %q, want %q", members, got, want)
		}
	}
}

func TestValkeyPrefersAReplicaThatMayFailOver(t *testing.T) {
	programs := map[string]string{
		"valkey-cli": `case $* in *role) cat "$0.role" 2>/dev/null || echo master ;; *replicas*) printf '%b' "$REPLICAS" ;; esac`,
		"peer-cli":   `case $* in *nodes) echo myself,slave,nofailover ;; *) echo slave >"${0%/*}/valkey-cli.role" ;; esac`,
	}
	for replicas, want := range map[string]string{
		`slave,nofailover\n`:        "",
		`slave,nofailover\nslave\n`: "{peer.node} is marked nofailover, and another replica is not\nfailed",
	} {
		if got := runWith(t, profile.Cluster{Profile: "valkey"}, "drain", programs, "REPLICAS="+replicas); got != want {
			t.Errorf("%s: %q, want %q", replicas, got, want)
		}
	}
}

// patroniCurl answers /leader with $STATUS, and fails to connect without one.
const patroniCurl = `case $* in
*/cluster) echo "$CLUSTER" ;;
*/leader) [ "$STATUS" ] && printf %s "$STATUS" ;;
*/standby-leader) echo "$CLUSTER" | grep -q standby_leader ;;
*) echo "Successfully switched over" ;;
esac`

func TestPatroniIsSafeByTheMembersThatMatter(t *testing.T) {
	member := func(role, state, rest string) string {
		return `{"name": "m", "role": "` + role + `", "state": "` + state + `", ` + rest + `}, `
	}
	const level, marked = `"timeline": 12, "lag": 0`, `"tags": {"nofailover": true}, `
	leader, replica := member("leader", "running", `"timeline": 12`), member("replica", "streaming", level)
	for _, tc := range []struct{ members, status, want string }{
		{leader + member("sync_standby", "streaming", level), "200", ""},
		{leader + member("quorum_standby", "streaming", level), "200", ""},
		{member("standby_leader", "in archive recovery", `"timeline": 12`) + replica, "200", ""},
		{leader + member("replica", "in archive recovery", marked+`"timeline": 11, "lag": 99000000`) + replica, "200", ""},
		{leader + member("sync_standby", "streaming", marked+`"lag": 99000000`) + replica, "200", "a replica lags\nfailed"},
		{leader + member("replica", "starting", level), "200", "a member does not run\nfailed"},
		{leader + member("replica", "running", `"timeline": 1, "lag": 0`), "200", "the members are on different timelines\nfailed"},
		{leader + member("replica", "streaming", marked+level), "200", "no member may take over from it\nfailed"},
		{leader + member("replica", "streaming", `"tags": {"failover_priority": 0}`), "200", "no member may take over from it\nfailed"},
		{leader + member("replica", "streaming", marked+level), "503", ""},
	} {
		got := runWith(t, profile.Cluster{Profile: "patroni"}, "safe", map[string]string{"curl": patroniCurl}, "CLUSTER="+tc.members, "STATUS="+tc.status)
		if got != tc.want {
			t.Errorf("%s with status %s: %q, want %q", tc.members, tc.status, got, tc.want)
		}
	}
}

func TestPatroniSkipsTheSwitchoverOnlyOnAReplica(t *testing.T) {
	for status, want := range map[string]string{"200": "Successfully switched over", "503": "", "502": "/leader answers 502\nfailed", "": "failed"} {
		if got := runWith(t, profile.Cluster{Profile: "patroni"}, "drain", map[string]string{"curl": patroniCurl}, "STATUS="+status); got != want {
			t.Errorf("status %q: %q, want %q", status, got, want)
		}
	}
}

func TestPatroniCanaryReadsOnlyInAStandbyCluster(t *testing.T) {
	programs := map[string]string{"curl": patroniCurl, "psql": `case $* in *read-write) exit 2 ;; esac`}
	for role, want := range map[string]string{"standby_leader": "", "leader": "failed"} {
		if got := runWith(t, profile.Cluster{Profile: "patroni"}, "canary", programs, "CLUSTER="+role); got != want {
			t.Errorf("with a %s: %q, want %q", role, got, want)
		}
	}
}
