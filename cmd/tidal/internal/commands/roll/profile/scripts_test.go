package profile_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/commands/roll/profile"
	"tidal/roll"
	"tidal/roll/generic"
)

// runWith runs a profile's command with shell scripts as stand-ins for its programs. It returns the output, which
// ends with "failed" if the command does. Callers are not parallel: a script that was just written may be busy in a
// forked child.
func runWith(t *testing.T, c profile.Cluster, what string, programs map[string]string, env ...string) string {
	t.Helper()
	dir := writePrograms(t, programs)
	_, commands := planned(t, c)
	command, _, _ := strings.Cut(commands[what], "  jq ")
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", strings.ReplaceAll(command, "{peer.cli}", "peer-cli"))
	cmd.Env = append([]string{"PATH=" + dir + ":" + os.Getenv("PATH")}, env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		out = append(out, "failed"...)
	}
	return strings.TrimSpace(string(out))
}

func writePrograms(t *testing.T, programs map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, script := range programs {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// refusal runs a profile's probe safe with a stand-in for its program, and returns its reason or "".
func refusal(t *testing.T, name, program, script string) string {
	t.Helper()
	t.Setenv("PATH", writePrograms(t, map[string]string{program: script})+":"+os.Getenv("PATH"))
	context, _ := planned(t, profile.Cluster{Profile: name})
	conf, err := generic.Read("db", &context.Settings)
	if err != nil {
		t.Fatal(err)
	}
	check := (&generic.Cluster{Config: conf}).CheckSafe(t.Context(), []roll.Node{{ID: "db-0", Incarnation: "1"}})
	_, reason, _ := strings.Cut(check.Detail, "may not stop now: ")
	return reason
}

func TestProgramsGetCredentialsButNoOtherSettings(t *testing.T) {
	for _, tc := range []struct {
		cluster                   profile.Cluster
		what, program, drop, keep string
	}{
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
	got := runWith(t, profile.Cluster{Profile: "nats"}, "safe", map[string]string{"curl": `echo "$*" >&2; exit 7`})
	if !strings.HasPrefix(got, "-q ") || !strings.Contains(got, " --noproxy * ") {
		t.Errorf("nats runs curl %s", got)
	}
}

func TestValkeyIsSafeWithoutFailedNodesAndWithAReplica(t *testing.T) {
	for _, tc := range []struct{ flags, role, want string }{
		{"slave,nofailover", `["master", 1, [["h", "1", "1"]]]`, ""},
		{"master", `["slave", "h", 1, "connected", 1]`, ""},
		{"slave,fail?", `["slave"]`, "exit 1: it cannot reach h:1"},
		{"slave", `["master", 1, []]`, "it is a primary without a replica that is online"},
	} {
		cli := `case $* in *nodes) echo 'id h:1@2 ` + tc.flags + ` - 0 0 1 connected' ;; *) echo '` + tc.role + `' ;; esac`
		if got := refusal(t, "valkey", "valkey-cli", cli); got != tc.want {
			t.Errorf("%+v: %q", tc, got)
		}
	}
}

func TestNATSIsSafeWhileAllPeersAreCurrent(t *testing.T) {
	for page, want := range map[string]string{
		`{}`: "",
		`{"meta": {"leader": "a", "replicas": [{"name": "b", "current": true}]}}`:  "",
		`{"meta": {"leader": "c", "replicas": [{"name": "b", "current": false}]}}`: "", // Only the leader knows.
		`{"meta": {"leader": "a", "replicas": [{"name": "b", "current": false}]}}`: "JetStream's peer b is offline or behind",
	} {
		if got := refusal(t, "nats", "curl", `echo '{"server_name": "a", "jetstream": `+page+`}'`); got != want {
			t.Errorf("%s: %q, want %q", page, got, want)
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
