package profile_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/profile"
	"tidal/roll/profile/systems"
	"tidal/roll/recipe"
	"tidal/roll/remote"
)

// planned renders a cluster of three nodes, and returns its context and its commands for the first.
func planned(t *testing.T, c profile.Cluster) (contexts.ClusterContext, map[string]string) {
	t.Helper()
	c.Name, c.Nodes = "db", []profile.Node{{ID: "db-0", Host: "h0"}, {ID: "db-1", Host: "h1", Port: "7"}, {ID: "db-2", Host: "10.0.0.2"}}
	text, err := profile.Render(c)
	if err != nil {
		t.Fatal(err)
	}
	file, err := contexts.ParseContexts([]byte(text))
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	context := file.Clusters["db"]
	conf, err := recipe.Read("db", &context.Settings)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	p := &plans.Plan{Nodes: []plans.Planned{{Node: "db-0"}}}
	conf.Describe(p)
	commands := map[string]string{"canary": p.Canary}
	for _, command := range p.Commands {
		commands[command.What] = command.Command
	}
	return context, commands
}

func TestEachProfileIsValidWithEachRestartAndTLS(t *testing.T) {
	t.Parallel()
	for _, name := range systems.Names() {
		for _, c := range []profile.Cluster{{}, {StatefulSet: "db", Namespace: "n", CA: "/ca"}, {Command: "true", CA: "/ca", Cert: "/cert", Key: "/key"}} {
			c.Profile = name
			context, commands := planned(t, c)
			if context.Profile != name || commands["safe"] != "" {
				t.Errorf("%+v: %q", c, commands)
			}
			for what, command := range commands {
				if script, ok := strings.CutPrefix(command, "/bin/sh -c "); ok {
					if out, err := exec.CommandContext(t.Context(), "/bin/sh", "-c", "/bin/sh -n -c "+script).CombinedOutput(); err != nil {
						t.Errorf("%+v: %s: %s", c, what, out)
					}
				}
			}
		}
	}
}

func TestRestartMethodsRunTheirExactCommands(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{"ssh", "kubectl"} {
		// A link, since a script that was just written may be busy in a forked child.
		echo, err := exec.LookPath("echo")
		if err != nil || os.Symlink(echo, filepath.Join(dir, name)) != nil {
			t.Fatal("cannot link to echo: ", err)
		}
	}
	const ssh = remote.Unattended + " -- h0 sudo -n systemctl "
	for _, tc := range []struct {
		cluster    profile.Cluster
		what, want string
	}{
		{profile.Cluster{Profile: "etcd"}, "restart", ssh + "restart etcd"},
		{profile.Cluster{Profile: "valkey", Unit: "valkey@{node}"}, "restart", ssh + "restart valkey@db-0"},
		{profile.Cluster{Profile: "nats"}, "restart", ssh + "start nats-server"},
		{profile.Cluster{Profile: "patroni", StatefulSet: "db", Namespace: "n", KubeContext: "k"}, "restart", "--context=k --namespace=n delete pod db-0"},
		{profile.Cluster{Profile: "etcd", Command: `ssh {host} "a  b" '\"' #'''`}, "restart", `h0 a  b \"`},
	} {
		_, commands := planned(t, tc.cluster)
		cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", commands[tc.what])
		cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH")}
		if out, err := cmd.CombinedOutput(); err != nil || string(out) != tc.want+"\n" {
			t.Errorf("%s runs %q, want %q: %v", commands[tc.what], out, tc.want, err)
		}
	}
}

func TestPathsStayTextAndStayOutOfCommands(t *testing.T) {
	t.Parallel()
	const path = "/my \"certs\"\\'''$(touch x) {node}\n\t\x7f\u202e é\nrestart = 1"
	for _, name := range systems.Names() {
		context, commands := planned(t, profile.Cluster{Profile: name, CA: path, Cert: path, Key: path})
		if !slices.Equal([]string{context.CA, context.Cert, context.Key}, []string{path, path, path}) {
			t.Errorf("%s: the path became %q", name, context.CA)
		}
		for what, command := range commands {
			if strings.Contains(command, "touch") {
				t.Errorf("%s: %s is %s", name, what, command)
			}
		}
	}
}

func TestNodesThatShareAPortAreRefused(t *testing.T) {
	t.Parallel()
	shared := []profile.Node{{ID: "a", Host: "h", Port: "1"}, {ID: "b", Host: "H", Port: "2"}, {ID: "c", Host: "i"}}
	for want, c := range map[string]profile.Cluster{
		"its own port":         {Profile: "valkey", Nodes: []profile.Node{{ID: "a", Host: "h"}, {ID: "b", Host: "H", Port: "6379"}}},
		"its own monitor_port": {Profile: "nats", Nodes: shared, Command: "true"},
		"its own http_port":    {Profile: "etcd", Nodes: shared, Command: "true", Values: map[string]string{"http_port": "3"}},
	} {
		c.Name = "db"
		if _, err := profile.Render(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

func TestEtcdMembersMayShareAHost(t *testing.T) {
	t.Parallel()
	nodes := []profile.Node{{ID: "a", Host: "h", Port: "1"}, {ID: "b", Host: "h", Port: "2"}, {ID: "c", Host: "h", Port: "3"}}
	for _, unit := range []string{"etcd@{node}", "etcd@{port}"} {
		if _, err := profile.Render(profile.Cluster{Profile: "etcd", Name: "db", Nodes: nodes, Unit: unit}); err != nil {
			t.Error(err)
		}
	}
}

func TestRecipesAreShortAndHaveNoRules(t *testing.T) {
	t.Parallel()
	nodes := []profile.Node{{ID: "a", Host: "a"}, {ID: "b", Host: "b"}, {ID: "c", Host: "c"}}
	for _, name := range systems.Names() {
		text, err := profile.Render(profile.Cluster{Profile: name, Name: "db", Nodes: nodes})
		if err != nil {
			t.Fatal(err)
		}
		if lines := strings.Count(text, "\n"); lines > 35 {
			t.Errorf("%s has %d lines:\n%s", name, lines, text)
		}

		context, _ := planned(t, profile.Cluster{Profile: name})
		keys := context.Keys()
		slices.Sort(keys)
		want := []string{"nodes", "profile", "restart", "values"}
		if name == "nats" {
			want = append([]string{"drain", "drain_stops"}, want...) // for lame duck mode
		}
		if !slices.Equal(keys, want) {
			t.Errorf("%s has the keys %v, want %v", name, keys, want)
		}
	}
}

func TestOnlyAddressesWithTLSAreServed(t *testing.T) {
	t.Parallel()
	const api, postgres = "{host}:{port}", "postgres://{host}:{pg_port}"
	for _, tc := range []struct {
		profile    string
		values     map[string]string
		wantScheme string
		wantServed []string
	}{
		{"etcd", nil, "https", []string{api}},
		{"valkey", nil, "", []string{api}},
		{"nats", nil, "", []string{"nats://" + api}},
		{"nats", map[string]string{"handshake_first": "true"}, "", []string{api}},
		{"patroni", nil, "https", []string{api, postgres}},
		{"patroni", map[string]string{"scheme": "http"}, "http", []string{postgres}},
		{"patroni", map[string]string{"pg_sslmode": "disable"}, "https", []string{api}},
	} {
		context, _ := planned(t, profile.Cluster{Profile: tc.profile, CA: "/ca", Values: tc.values})
		if scheme, _ := context.Values["scheme"].(string); scheme != tc.wantScheme || !slices.Equal(context.TLS.Served, tc.wantServed) {
			t.Errorf("%+v: the scheme is %v, and served is %q", tc, context.Values["scheme"], context.TLS.Served)
		}
	}
}

func TestValuesThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	nodes := []profile.Node{{ID: "a", Host: "a"}, {ID: "b", Host: "b"}}
	for want, values := range map[string]map[string]string{
		"want one of disable":      {"pg_sslmode": "verify"},
		"want a duration above 0":  {"catch_up_limit": "0s"},
		`has no value "http_port"`: {"http_port": "1"},
		"turn all TLS off":         {"scheme": "http", "pg_sslmode": "disable"},
	} {
		_, err := profile.Render(profile.Cluster{Profile: "patroni", Name: "db", Nodes: nodes, CA: "/ca", Values: values})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %s", values, err, want)
		}
	}
}
