package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/pki"
)

// certsRun runs `tidal certs gen` with --dir and more words.
func certsRun(t *testing.T, dir string, words ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, talk bytes.Buffer
	args := append([]string{"tidal", "certs", "gen", "--dir", dir}, words...)
	code = run(t.Context(), args, strings.NewReader(""), &out, &talk, func(string) (string, bool) { return "", false })
	return code, out.String(), talk.String()
}

func TestCertsGenCreatesOnlyMissingCertificates(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "certs")
	line := []string{"--cluster", "prod", "--node", "a=10.0.0.1,Node-A.example.com", "--node", "b", "--name", "lb.example.com", "--client", "app=writer"}
	code, stdout, stderr := certsRun(t, dir, line...)
	if code != 0 || !strings.HasPrefix(stdout, "KIND") || !strings.Contains(stderr, "7 made, 0 kept") {
		t.Fatalf("exit %d\n%s%s", code, stdout, stderr)
	}
	code, stdout, stderr = certsRun(t, dir, line...)
	if code != 0 || strings.Contains(stdout, "made") || !strings.Contains(stderr, "nothing to sign, all 7") {
		t.Errorf("again: exit %d\n%s%s", code, stdout, stderr)
	}
	code, stdout, stderr = certsRun(t, dir, append(slices.Clone(line), "--node", "c", "-o", "json")...)
	var r pki.Report
	if err := json.Unmarshal([]byte(stdout), &r); err != nil || code != 0 {
		t.Fatalf("exit %d, %v\n%s%s", code, err, stdout, stderr)
	}
	want := []string{"node-a.example.com", "lb.example.com", "localhost", "10.0.0.1", "127.0.0.1", "::1"}
	if a := r.Files[3]; r.Made() != 1 || a.Name != "a" || a.State != "kept" || !slices.Equal(a.Names, want) {
		t.Errorf("made %d, a is %+v; want 1 and names %v", r.Made(), a, want)
	}
	if _, err := pki.LoadServer(pki.NodeFiles(dir, "c"), "prod", "c", time.Now()); err != nil {
		t.Error(err)
	}
	if _, err := pki.LoadClient(pki.ClientFiles(dir, "app"), time.Now()); err != nil {
		t.Error(err)
	}
}

func TestCertsGenNamesKubernetesPods(t *testing.T) {
	dir := t.TempDir()
	code, _, stderr := certsRun(t, dir, "--cluster", "prod", "--statefulset", "tidal", "--service", "peers", "--namespace", "ns", "--nodes", "2", "--cluster-domain", "k.example")
	if code != 0 || !strings.Contains(stderr, "next: tidal certs export k8s tidal-tls --dir "+dir+" --namespace ns | kubectl apply -f -\n") {
		t.Fatalf("exit %d\n%s", code, stderr)
	}
	k, err := pki.LoadServer(pki.NodeFiles(dir, "tidal-1"), "prod", "tidal-1", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if err := k.Leaf().VerifyHostname("tidal-7.peers.ns.svc.k.example"); err != nil {
		t.Error(err)
	}
}

func TestCertsGenCreatesSharedCertificate(t *testing.T) {
	dir := t.TempDir()
	code, stdout, stderr := certsRun(t, dir, "--cluster", "prod", "--node", "a=node-a.example.com", "--node", "b", "--wildcard", "*.db.example.com")
	if code != 0 || !strings.Contains(stdout, "node          _shared  made") || !strings.Contains(stderr, "all nodes share one key") {
		t.Errorf("exit %d\n%s%s", code, stdout, stderr)
	}
}

func TestCertsGenPreparesFoldersThatSuitItsNodes(t *testing.T) {
	for _, tt := range []struct{ flags, node, printed, configured string }{
		{"--wildcard *.db.example.com", "c", "my certs/hosts/c' c.db.example.com: && ", `advertise = "https://c.db.example.com:8433"`},
		{"--wildcard *.db.example.com --node x=db1.db.example.com", "x", "ssh -n db1.db.example.com sudo sh x/install\n", `x = "https://db1.db.example.com:8433"`},
		{"--wildcard *.db.example.com --node a --node b", "a", "my certs/hosts/a/tidal.toml'\n", `b = "https://127.0.0.1:8434"`},
		{"--node a=fd00::1 --name lb.example.com", "a", "'[fd00::1]:' && ssh -n fd00::1 ", `listen = "[::]:8433"`},
		{"--node a --node b --node c --node d --node e --node f", "f", "127.0.0.1:8437 \\\n", `advertise = "https://127.0.0.1:8438"`},
	} {
		dir := filepath.Join(t.TempDir(), "my certs")
		words := strings.Fields("--cluster prod " + tt.flags)
		for _, again := range []bool{false, true} {
			code, _, stderr := certsRun(t, dir, words...)
			if code != 0 || !strings.Contains(stderr, tt.printed) || strings.Contains(stderr, "if it runs already") != again {
				t.Errorf("%s, again %t: exit %d, want %q in\n%s", tt.flags, again, code, tt.printed, stderr)
			}

			path := filepath.Join(dir, "hosts", tt.node, "tidal.toml")
			loaded, err := config.Load(config.Sources{File: path})
			if err == nil {
				err = loaded.Config.Validate()
			}
			text, _ := os.ReadFile(path)
			if err != nil || !strings.Contains(string(text), tt.configured) {
				t.Errorf("%s, again %t: %v; want %q in\n%s", tt.flags, again, err, tt.configured, text)
			}
		}
	}
}

// Due and expired certificates have their own exit codes, also in a node's own directory.
func TestCertsCheckHasExitCodesForDueAndExpired(t *testing.T) {
	for _, tt := range []struct {
		days int
		code fault.Code
		say  string
	}{{1, fault.OK, ""}, {300, fault.Degraded, "certificates: 1 due"}, {400, fault.Failed, "certificates: 1 expired"}} {
		dir, own := t.TempDir(), t.TempDir()
		made := time.Now().Add(-time.Duration(tt.days) * 24 * time.Hour)
		if _, err := pki.Gen(t.Context(), dir, pki.Plan{Cluster: "prod", Nodes: []pki.Node{{ID: "a"}}}, made); err != nil {
			t.Fatal(err)
		}
		f := pki.NodeFiles(dir, "a")
		for _, from := range []string{f.CA, f.Cert, f.Key} {
			if err := os.Rename(from, filepath.Join(own, filepath.Base(from))); err != nil {
				t.Fatal(err)
			}
		}
		var stdout, stderr bytes.Buffer
		code := run(t.Context(), []string{"tidal", "certs", "check", own}, strings.NewReader(""), &stdout, &stderr, func(string) (string, bool) { return "", false })
		if code != int(tt.code) || !strings.Contains(stderr.String(), tt.say) || !strings.Contains(stdout.String(), "node    a ") {
			t.Errorf("after %d days: exit %d, want %d, and %q in\n%s%s", tt.days, code, tt.code, tt.say, stdout.String(), stderr.String())
		}
	}
}

func TestCertsGenErrorsHaveExitCodeAndCause(t *testing.T) {
	dir := t.TempDir()
	if code, _, stderr := certsRun(t, dir, "--cluster", "prod", "--node", "a"); code != 0 {
		t.Fatalf("exit %d\n%s", code, stderr)
	}
	for _, tt := range []struct {
		line string
		code fault.Code
		say  string
	}{
		{"--node a", fault.Usage, "--cluster is missing"},
		{"--cluster prod", fault.Usage, "give --wildcard"},
		{"--cluster prod --node a=", fault.Usage, "has no name or address"},
		{"--cluster prod --node a=,", fault.Usage, "empty"},
		{"--cluster prod --node a=x:1", fault.Usage, "has a port"},
		{"--cluster prod --node A", fault.Usage, `node id "A"`},
		{"--cluster prod --node a --client x", fault.Usage, "has no role"},
		{"--cluster prod --node a --client x=root", fault.Usage, `no role "root"`},
		{"--cluster prod --node a --nodes 3", fault.Usage, "--nodes is for pods"},
		{"--cluster prod --node a --statefulset s", fault.Usage, "exclude each other"},
		{"--cluster prod --statefulset s --service t --nodes 3", fault.Usage, `namespace ""`},
		{"--cluster prod --node a extra", fault.Usage, `"extra"`},
		{"--cluster prod --node a -o xml", fault.Usage, "xml"},
		{"--cluster prod --node a=10.0.0.7", fault.Refused, "hint: --overwrite"},
		{"--cluster other --node a", fault.Refused, `cluster "prod"`},
		{"--cluster prod --node d=d.example.com", fault.Refused, "limited to localhost, and may not sign for d.example.com"},
		{"--cluster prod --node a --dir /dev/null", fault.Config, "not a directory"},
	} {
		code, stdout, stderr := certsRun(t, dir, strings.Fields(tt.line)...)
		if code != int(tt.code) || !strings.Contains(stderr, tt.say) || stdout != "" {
			t.Errorf("%s: exit %d, want %d, and %q in\n%s%s", tt.line, code, tt.code, tt.say, stdout, stderr)
		}
	}
}
