package provision

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase/phrasetest"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/contexts"
)

func TestHostsAreParsedOrRefusedWithTheCause(t *testing.T) {
	all, err := parseHosts([]string{"a=ann@Node-A.example.com.,10.0.0.1", "b=10.0.0.2"}, []string{"lb.example.com"})
	if err != nil {
		t.Fatal(err)
	}
	if a := all[0]; a.login != "ann@node-a.example.com" || a.address() != "https://node-a.example.com:8433" || !slices.Equal(a.names[1:], []string{"10.0.0.1", "lb.example.com"}) {
		t.Errorf("%+v", a)
	}
	for line, cause := range map[string]string{
		"": "no node", "a": "ID=HOST", "a=": "ID=HOST", "A=x": "node id", "a=x a=y": "twice", "a=x b=X": "both on x", "a=x:22": "has a port",
		"a=*.example.com": "wildcard", "a=fd00::1": "IPv6", "a=-oProxyCommand=x": "node a", "a=x;reboot": "node a", "a=ann@": "node a",
	} {
		if _, err = parseHosts(strings.Fields(line), nil); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q: %v, want %q", line, err, cause)
		}
	}
}

// logsInHere puts an ssh into PATH that runs its script on this machine, after the given commands. It and sudo record
// their arguments in the returned file.
func logsInHere(t *testing.T, login string) (arguments string) {
	t.Helper()
	dir := t.TempDir()
	arguments = filepath.Join(dir, "arguments")
	for name, body := range map[string]string{"ssh": login + "\nexec sh", "sudo": `shift; exec "$@"`} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho \"$@\" >>"+shelltext.Quote(arguments)+"\n"+body+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return arguments
}

func TestFileReachesHostAsTextAndIsInNoArgument(t *testing.T) {
	arguments := logsInHere(t, "echo Welcome")
	h, path := &host{id: "a", login: "here", ssh: SSH}, filepath.Join(t.TempDir(), "a file")
	const text = "secret ' \" $(echo ran) `echo ran` \\n %s\n}\n"
	for _, content := range []string{"former", text, text} {
		if out, err := h.run(t.Context(), "write", "cat\n"+putScript(path, content)+"cat "+shelltext.Quote(path)); err != nil || out != content {
			t.Fatalf("%q, %v", out, err)
		}
	}
	if old, err := os.ReadFile(path + ".old"); err != nil || string(old) != "former" {
		t.Errorf("the former file is %q, %v", old, err)
	}
	if seen, err := os.ReadFile(arguments); err != nil || strings.Contains(string(seen), "secret") {
		t.Errorf("arguments: %s, %v", seen, err)
	}
}

func TestFailureOnHostNamesItsCause(t *testing.T) {
	for _, tt := range []struct {
		login, script, say string
		code               fault.Code
	}{
		{"echo Host key verification failed. >&2; exit 255", "", "Host key verification failed", fault.Unreachable},
		{"echo sudo: a password is required >&2; exit 1", "", "a password is required", fault.Auth},
		{"echo sudo: sorry, you must have a tty to run sudo >&2; exit 1", "", "!requiretty", fault.Auth},
		{"exit 0", "", "runs no shell", fault.Failed},
		{"", "ls /no/such/file\necho goes on", "/no/such/file", fault.Failed},
	} {
		logsInHere(t, tt.login)
		_, err := (&host{id: "a", login: "here", ssh: SSH}).run(t.Context(), "try", tt.script)
		if fault.CodeOf(err) != tt.code || !strings.Contains(err.Error(), "node a (here): try: ") || !strings.Contains(err.Error()+contexts.HintOf(err), tt.say) {
			t.Errorf("exit %d, %v; want %d, %q", fault.CodeOf(err), err, tt.code, tt.say)
		}
	}
}

// withFacts returns node a of a new cluster, on a host with a configuration and more facts.
func withFacts(t *testing.T, conf *config.Config, more string) *host {
	t.Helper()
	output := "\n=== release\n" + `{"version":"v0.8.0","levels":{"min":1,"max":3}}` + more
	if conf != nil {
		output += "\n=== config\n" + strings.ReplaceAll(config.NodeFileText(conf), "\n", "\r\n")
	}
	f, err := parseFacts(output)
	if err != nil {
		t.Fatal(err)
	}
	return &host{id: "a", names: []string{"node-a"}, found: f}
}

func refusal(err error) string {
	if err == nil {
		return "free"
	}
	return err.Error()
}

func TestCreationTakesOnlyFreeHostsAndItsOwn(t *testing.T) {
	a := withFacts(t, nil, "")
	cr := &creation{job: job{Notes: phrasetest.Notes{To: t.Output()}}, name: "prod", hosts: []*host{a}, dir: t.TempDir(), automatic: true}
	if err := cr.makeAuthority(t.Context()); err != nil {
		t.Fatal(err)
	}
	bundle, err := pki.PublicPEM(filepath.Join(cr.dir, "bundle.crt"))
	if err != nil {
		t.Fatal(err)
	}
	own, other, trusts := cr.config(a), cr.config(a), "\n=== bundle\n"+string(bundle)
	other.Cluster.Members["b"] = "https://node-b:8433"
	for _, tt := range []struct {
		conf       *config.Config
		facts, say string
	}{
		{nil, "", "free"},
		{other, "", "free"},
		{own, trusts + "\n=== data\n", "free"},
		{own, "\n=== data\n", "is not the authority"},
		{other, trusts + "\n=== data\n", "with another configuration"},
		{nil, "\n=== running\n", "a node has run"},
		{nil, "\n=== automatic\n", "has left its certificate"},
		{nil, "\n=== release\n" + `{"version":"v0.8.0","levels":{"min":1,"max":2}}`, "does not support feature level 3"},
		{nil, "\n=== release\n" + `{"version":"v0.7.0","levels":{"min":1,"max":5}}`, "only with nodes of 0.8.0 or later"},
	} {
		if got := refusal(cr.admit(withFacts(t, tt.conf, tt.facts))); !strings.Contains(got, tt.say) {
			t.Errorf("with %.30q: %s, want %q", tt.facts, got, tt.say)
		}
	}
}

func TestAdditionTakesOnlyFreeHostsAndItsOwn(t *testing.T) {
	ad := &addition{level: 3, automatic: true, status: api.Status{Cluster: "prod", Members: []api.Member{{Node: "b", Address: "https://node-b:8433"}}}}
	own, other := ad.config(withFacts(t, nil, "")), ad.config(&host{id: "z", names: []string{"node-a"}})
	member, replaced := &api.Member{Disk: api.DiskID{1}}, &api.Member{}
	const data, running = "\n=== data\n", "\n=== running\n"
	for _, tt := range []struct {
		member     *api.Member
		conf       *config.Config
		facts, say string
	}{
		{nil, nil, "", "free"},
		{nil, own, data + running, "free"},
		{member, own, data, "free"},
		{replaced, own, "", "free"},
		{nil, own, data, "which is not a member"},
		{nil, other, data, "has node z"},
		{member, own, "", "does not have its data"},
	} {
		if got := refusal(ad.admitFacts(withFacts(t, tt.conf, tt.facts), tt.member)); !strings.Contains(got, tt.say) {
			t.Errorf("member %v with %q: %s, want %q", tt.member, tt.facts, got, tt.say)
		}
	}
}

func TestWrittenConfigurationLoadsAndKeepsTheOperatorsChoices(t *testing.T) {
	prepared := &config.Config{
		Node: config.Node{ID: "a", Data: "/mnt/tidal", Zone: "rack-1", DrainDelay: "1s"}, Disk: config.Disk{Ballast: "1GiB", Reserve: "2GiB", Cache: "1GiB"},
		Metrics: config.Metrics{Listen: "0.0.0.0:9433"}, Etcd: config.Etcd{ProgressInterval: "1s"},
	}
	h := withFacts(t, prepared, "")
	cr := &creation{name: "prod", hosts: []*host{h}, automatic: true}
	ad := &addition{status: api.Status{Cluster: "prod", Members: []api.Member{{Node: "b", Address: "https://b:8433"}, {Node: "c", Address: "https://c:8433"}}}}
	for _, want := range []*config.Config{cr.config(h), ad.config(h)} {
		path := filepath.Join(t.TempDir(), "tidal.toml")
		if err := os.WriteFile(path, []byte(config.NodeFileText(want)), 0o600); err != nil {
			t.Fatal(err)
		}
		e, err := config.Load(config.Sources{File: path})
		if err == nil {
			err = e.Validate()
		}
		if got := e.Config; err != nil || config.NodeFileText(&got) != config.NodeFileText(want) || got.Node.Data != "/mnt/tidal" || got.Node.Zone != "rack-1" {
			t.Errorf("%+v, %v", got, err)
		}
		if got := e.Config; got.Node.DrainDelay != "1s" || got.Disk != prepared.Disk || got.Metrics != prepared.Metrics || got.Etcd != prepared.Etcd {
			t.Errorf("the prepared keys are lost: %+v", got)
		}
	}
}
