//nolint:thelper // the closures are the tests' bodies
package recipe_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/roll"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

func pausedWith(t *testing.T, err error, text string) {
	t.Helper()
	if trouble, ok := errors.AsType[*roll.TroubleError](err); !ok || !strings.Contains(trouble.Why+"; "+trouble.Hint, text) {
		t.Fatalf("%+v, want a pause with %q", trouble, text)
	}
}

func (p *fakeCluster) ran(t *testing.T, want ...string) {
	t.Helper()
	if got := p.log(); !slices.Equal(got, want) {
		t.Errorf("what was run is %q, want %q", got, want)
	}
}

// stopOnDrain silences a node from its drain to its restart.
func (p *fakeCluster) stopOnDrain() {
	p.play(func(node, _ string) (int, string, bool) {
		return http.StatusBadGateway, "gone", p.count("drain "+node) > p.count("restart "+node)
	})
}

func TestRestartFollowsEndOfProcessThatDrainStops(t *testing.T) {
	t.Parallel()
	for _, drain := range []string{"", "; exit 1"} { // as a shutdown that closes its own connection
		p, s := newFakeCluster(t)
		s.Drain, s.DrainStops, s.Undrain = s.Drain.(string)+drain, true, nil
		s.Leader = []any{"test", "{node}", "=", "n1"}
		p.inBubble(t, s, func(t *testing.T, o *operator) {
			lame := 0
			p.play(func(node, _ string) (int, string, bool) {
				if node != "n1" || p.count("drain") == 0 || p.count("restart") > 0 {
					return 0, "", false
				}
				lame++
				return http.StatusBadGateway, "gone", lame > 3
			})
			o.begin(t, plans.Options{Only: []string{"n1"}})
			if _, err := o.runner.Run(t.Context()); err != nil || lame <= 3 {
				t.Errorf("restarted after %d probes of the process that ends with the fourth: %v", lame, err)
			}
			p.ran(t, "drain n1", "restart n1 1")
		})
	}
}

func TestProcessThatOutlivesItsStoppingDrainIsNotRestarted(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	s.DrainStops, s.Undrain, s.Limit = true, nil, "2s"
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		o.begin(t, plans.Options{Stall: time.Second})
		_, err := o.runner.Run(t.Context())
		pausedWith(t, err, "did not end within 2s of this drain")
		p.ran(t, "drain n1")
	})
}

func TestPauseNamesDrainThatStoppedNodeAndResumeStartsIt(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	s.Undrain = nil
	p.stopOnDrain()
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		o.begin(t, plans.Options{Only: []string{"n1"}, Stall: time.Second})
		_, err := o.runner.Run(t.Context())
		pausedWith(t, err, "set drain_stops = true")
	})
	resume := func(t *testing.T, o *operator) error {
		t.Helper()
		o.resume(t)
		_, err := o.runner.Run(t.Context())
		return err
	}
	p.inBubble(t, s, func(t *testing.T, o *operator) { pausedWith(t, resume(t, o), "does not answer since its drain") })
	s.DrainStops = true
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		if err := resume(t, o); err != nil {
			t.Error(err)
		}
	})
	p.ran(t, "drain n1", "restart n1 1")
}

func TestResumeStartsNodeThatWasStoppedAndNotStarted(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	restart := s.Restart
	s.DrainStops, s.Undrain, s.Restart = true, nil, "false"
	p.stopOnDrain()
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		o.begin(t, plans.Options{Only: []string{"n1"}, Stall: time.Second})
		_, err := o.runner.Run(t.Context())
		pausedWith(t, err, "its command had failed")
	})
	s.Restart = restart
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		o.resume(t)
		if _, err := o.runner.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	p.ran(t, "drain n1", "restart n1 1")
}

func TestSystemIsAskedBeforeDrainAndAgainBeforeStop(t *testing.T) {
	t.Parallel()
	for safe, want := range map[string][]string{
		"echo a replica lags; exit 1":                              {""},
		"! grep -q drain {log} || { echo a replica lags; false; }": {"drain n1", "undrain n1"},
	} {
		p, s := newFakeCluster(t)
		s.Safe = safe
		p.inBubble(t, s, func(t *testing.T, o *operator) {
			o.runner.Look = 400 * time.Millisecond
			o.begin(t, plans.Options{Stall: time.Second})
			_, err := o.runner.Run(t.Context())
			pausedWith(t, err, "check safe blocks node n1: node n1 may not stop now: exit 1: a replica lags")
			p.ran(t, want...)
		})
	}
}

func TestPeerIsReadyOfSameGroupAndChangesAfterFailedDrain(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	for id, shard := range map[string]string{"n1": "x", "n2": "y", "n3": "x", "n4": "x", "n5": "x"} {
		s.Nodes[id] = map[string]any{"log": s.Nodes["n1"]["log"], "shard": shard}
	}
	s.Values = map[string]any{"name": "node-{node}"}
	s.Group, s.Undrain = []any{"echo", "{shard}"}, "echo back from {peer.name} >> {log}"
	s.Drain = "echo to {peer.name} >> {log}; [ {peer.node} != n4 ]"
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		p.play(func(node, what string) (int, string, bool) { return 503, "no", node == "n3" && what == "ready" })
		if _, err := o.cluster.View(t.Context()); err != nil {
			t.Fatal(err)
		}
		o.cluster.Holds = func(context.Context, roll.Hold) error { return nil }
		if _, err := o.cluster.Drain(t.Context(), "n1", roll.Hold{}); err == nil {
			t.Fatal("the first drain succeeded")
		}
		<-time.After(3 * time.Second)
		_, err := o.cluster.Drain(t.Context(), "n1", roll.Hold{})
		if err = errors.Join(err, o.cluster.Undrain(t.Context(), "n1", roll.Hold{})); err != nil {
			t.Error(err)
		}
		p.ran(t, "to node-n4", "to node-n5", "back from node-n5")
		if _, err = o.cluster.Drain(t.Context(), "n2", roll.Hold{}); !strings.Contains(fmt.Sprint(err), "no other node of its group is ready") {
			t.Errorf("alone in its group: %v", err)
		}
	})
}

func TestLeaderHandsOverToNodeThatHasRestarted(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	s.Drain, s.Undrain = "echo {node} to {peer.node} >> {log}", nil
	s.Leader = "[ {node} = n1 ] && ! grep -q 'n1 to' {log}"
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		o.begin(t, plans.Options{Skip: []string{"n2"}})
		if _, err := o.runner.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
		p.ran(t, "n3 to n2", "restart n3 1", "n1 to n3", "restart n1 1")
	})
}

func TestLeaderProbeThatCannotRunBlocksAndNoLeaderWarns(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		probe any
		want  string
	}{
		{"no-such-command", "{leader block the leader probe of node n1 cannot run: exit 127"},
		{"/dev/null", "{leader block the leader probe of node n1 cannot run: exit 126"},
		{[]any{"no-such-command"}, "{leader block the leader probe of node n1 cannot run"},
		{[]any{"/no/such/command"}, "{leader block the leader probe of node n1 cannot run"},
		{"kill -KILL $$", "{leader warn the leader probe gets no answer from n1, n2, n3"},
		{"false", "{leader warn no node leads"},
		{"[ {node} = n2 ]", "{leader ok leading: n2"},
	} {
		_, s := newFakeCluster(t)
		s.Leader, s.ProbeLimit = tc.probe, "1m"
		v, err := newOperator(t, s).cluster.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if p, err := plans.New(v, plans.Options{}); err != nil || !strings.Contains(fmt.Sprint(p.Checks), tc.want) {
			t.Errorf("%v: %v, %v", tc.probe, p.Checks, err)
		}
	}
}

func TestProbesWithOneCommandShareItsAnswer(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	const info = "echo asked {node} >> {log}; echo run 7 version 8"
	s.Incarnation, s.Version = map[string]any{"command": info, "find": `run (\d)`}, map[string]any{"command": info, "find": `version (\d)`}
	v, err := newOperator(t, s).cluster.View(t.Context())
	if err != nil || v.Nodes[0].Incarnation != "7" || v.Nodes[0].Version != "8" || p.count("asked n1") != 1 {
		t.Errorf("%+v after %q, %v", v, p.log(), err)
	}
}

func TestPlaceholdersAreFilledFromValuesAndBracesCanBeLiteral(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"{url}":                    "http://h:1",
		"{tls}":                    "--cacert a b",
		"%{http_code} %{node}":     "%{http_code} %a",
		"{{end}} {{{end}}} %{{x}}": "{end} {{end}} %{x}",
		"${node} {{node}} {.x}":    "${node} {a} {.x}",
		"{end}":                    "has the placeholder {end} (for literal braces write {{end}}), and there are {host} {node} {peer.host}",
		"{peer.own}":               "has the placeholder {peer.own}",
	} {
		conf, err := recipe.Read("db", &recipe.Settings{
			Nodes:  map[string]map[string]any{"a": {"host": "h", "port": int64(1), "own": "x"}, "b": {"host": "i"}},
			Values: map[string]any{"url": "http://{host}:{port}", "port": int64(2), "tls": "--cacert a b"},
			Ready:  "true", Incarnation: "true", Restart: text,
		})
		got := fmt.Sprint(err)
		if p := (&plans.Plan{Nodes: []plans.Planned{{Node: "a"}}}); err == nil {
			conf.Describe(p)
			got = p.Commands[0].Command
		}
		got = strings.Replace(got, "{own} ", "", 1)
		if !strings.Contains(got, want) {
			t.Errorf("%s gives %s, want %s", text, got, want)
		}
	}
}

func TestWrongRecipeKeysAreNamed(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(s *recipe.Settings){
		"values.a has the placeholder {b}":         func(s *recipe.Settings) { s.Values = map[string]any{"a": "{b}", "b": "{a}"} },
		"values.A is not a valid placeholder name": func(s *recipe.Settings) { s.Values = map[string]any{"A": "1"} },
		"values.b is longer than":                  func(s *recipe.Settings) { s.Values = map[string]any{"a": strings.Repeat("a", 9000), "b": "{a}{a}"} },
		"canary.command has the placeholder {url}": func(s *recipe.Settings) {
			s.Values, s.Canary = map[string]any{"url": "{host}"}, &recipe.CanarySettings{Command: "{url}"}
		},
		"ready has the placeholder {peer.host}":   func(s *recipe.Settings) { s.Ready = "{peer.host}" },
		"drain_stops is set, and there is no":     func(s *recipe.Settings) { s.Drain, s.DrainStops = nil, true },
		"and the probe group exclude each other":  func(s *recipe.Settings) { s.Group, s.Nodes["n1"]["group"] = "true", "x" },
		"not the name of an environment variable": func(s *recipe.Settings) { s.Secrets = []string{"hunter 2"} },
	} {
		_, s := newFakeCluster(t)
		change(s)
		if _, err := recipe.Read("db", s); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

func TestScriptWithWindowsLineEndsRuns(t *testing.T) {
	t.Parallel()
	_, s := newFakeCluster(t)
	s.Ready = "if true; then\r\n  exit 0\r\nfi\r\n"
	if v, err := newOperator(t, s).cluster.View(t.Context()); err != nil || !v.Nodes[0].Ready() {
		t.Errorf("%+v, %v", v, err)
	}
}

func TestSecretsReachCommandsAndURLsButNotPlanOrJournal(t *testing.T) {
	const secret = `hun terx&'$(echo);@`
	t.Setenv("DB_PASSWORD", secret)
	p, s := newFakeCluster(t)
	s.Secrets, s.Undrain = []string{"DB_PASSWORD"}, nil
	s.Ready = "http://user:${DB_PASSWORD}@db/{node}/ready?password=${DB_PASSWORD}"
	s.Version = `echo "v $DB_PASSWORD"`
	s.Drain = `echo "shell ${DB_PASSWORD}" >> {log}`
	s.Restart = []any{"/bin/sh", "-c", `echo "list $DB_PASSWORD" >> $0; echo "refused $DB_PASSWORD"; false`, "{log}"}
	p.inBubble(t, s, func(t *testing.T, o *operator) {
		o.cluster.HTTP.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
			if _, password, _ := r.BasicAuth(); r.Host == "db" && (password != secret || r.URL.Query().Get("password") != secret || p.count("list") > 0) {
				return nil, fmt.Errorf("wrong password %s", password)
			}
			return p.RoundTrip(r)
		})
		o.runner.Look = 400 * time.Millisecond
		o.begin(t, plans.Options{Stall: time.Second})
		_, err := o.runner.Run(t.Context())
		pausedWith(t, err, "refused ${DB_PASSWORD}")
		pausedWith(t, err, "wrong password ${DB_PASSWORD}")
		p.ran(t, "shell "+secret, "list "+secret)
		journal, readErr := os.ReadFile(s.Journal)
		if all := fmt.Sprint(string(journal), o.events, err); readErr != nil || strings.Contains(all, "terx") {
			t.Errorf("%s, %v", all, readErr)
		}
	})
}

func TestSecretIsRefusedAsAnArgument(t *testing.T) {
	command := []any{"dbctl", "--password=${DB_PASSWORD}"}
	for key, plant := range map[string]func(*recipe.Settings){
		"restart":        func(s *recipe.Settings) { s.Restart = command },
		"version":        func(s *recipe.Settings) { s.Version = command },
		"canary.command": func(s *recipe.Settings) { s.Canary = &recipe.CanarySettings{Command: command} },
	} {
		_, s := newFakeCluster(t)
		s.Secrets = []string{"DB_PASSWORD"}
		plant(s)

		if _, err := recipe.Read("db", s); err == nil || !strings.Contains(err.Error(), key+" has the secret DB_PASSWORD as an argument") {
			t.Errorf("%s: %v", key, err)
		}
	}
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }
