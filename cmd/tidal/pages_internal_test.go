package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/unstable/files"
)

// page is a page of the docs whose commands run in order in one shell.
type page struct {
	name          string
	sections      []string // headings whose commands run, in this order; none: the whole page
	before, after string   // commands that make what the page takes for given, and that clean up
	skip          []string // lines that have one of these; they want a terminal, a host name, hours or what the test itself is
	instead       []string // old and new, in pairs: what is another's on the page
	pasted        bool     // it starts a cluster of its own, and runs for a user whose current context is another
	prints        string   // a pattern for its output
}

func pages() []page {
	const cluster = "tidal dev --dir ./dev --detach\ntidal tables create orders\n"
	const stop = "tidal dev stop --dir ./dev\n"
	return []page{
		{name: "README.md", skip: []string{"make "}, pasted: true, prints: `roll 1 is done: 0 of \d{3,} requests were refused`},
		{name: "docs/start/tutorial.md", pasted: true, prints: `(?s)delete +loans/emma.*my turn.*roll 1 is done: 0 of .*1815`},
		{
			sections: []string{"Create certificates", "In separate steps", "Expiry", "Renew", "Edit the trust bundle", "Diagnose", "One certificate for each pod"},
			name:     "docs/reference/certificates.md", before: "tidal certs gen --dir other --cluster other --node x\n",
			skip: []string{"check --server", "check --cluster", "check certs --cluster", "renew --dir certs --cluster"},
			instead: []string{
				"tls.csr --dir", "host/nodes/d/tls.csr --dir",
				"d797bae9eb5a", `"$(tidal certs bundle show --dir other | awk 'NR == 2 {print $(NF-1)}')"`,
				"certs --name node-a.example.com", "certs --name node-a.example.com || test $? = 1",
			},
		},
		{
			name: "docs/operate/restart.md", sections: []string{"Drain", "Restart one node", "Hand a table over"}, before: cluster, after: stop,
			skip: []string{"--ttl", "--hold"}, // other ways of the line before
		},
		{name: "docs/reference/behaviour.md", sections: []string{"Start"}, before: cluster, after: stop, skip: []string{"tidal serve"}},
		{
			name: "docs/reference/data.md", sections: []string{"History tables", "Make a table read-only", "Check that replicas agree"},
			before: cluster + "tidal tables create books\n", after: stop,
		},
		{
			name: "docs/operate/monitor.md", sections: []string{"Look at a cluster", "In scripts"}, before: cluster, after: stop,
			instead: []string{"tidal top\n", "tidal top --once\n"},
		},
	}
}

// This test runs the commands of the introductory pages.
func TestIntroductoryPagesRunAsPrinted(t *testing.T) {
	tier.Long(t)
	program, err := exec.LookPath("tidal")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pages() {
		t.Run(p.name, func(t *testing.T) {
			dir := t.TempDir()
			bin := filepath.Join(dir, "bin")
			if err := os.MkdirAll(bin, 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.Symlink(program, filepath.Join(bin, "tidal")); err != nil {
				t.Fatal(err)
			}
			script := "set -eu\nmake() { test \"$1\" = build; }\n" + p.before + p.runShell(t, p.text(t)) + p.after
			cmd := exec.CommandContext(t.Context(), "bash", "-xc", script)
			cmd.Dir = dir
			cmd.Env = append(os.Environ(), "HOME="+dir, "TIDAL_CONFIG=", "TIDAL_CLUSTER=", "KUBECONFIG=")
			if p.pasted {
				guardOtherClusters(t, dir)
			}
			out, err := cmd.CombinedOutput()
			t.Logf("%s", out)
			if err != nil || !regexp.MustCompile(p.prints).Match(out) {
				t.Errorf("the commands of %s: %v; their output must match %q", p.name, err, p.prints)
			}
			stop := exec.CommandContext(t.Context(), program, "dev", "stop", "--dir", filepath.Join(dir, "dev"))
			if out, err := stop.CombinedOutput(); (err != nil || !strings.Contains(string(out), "nothing runs")) && strings.Contains(script, "tidal dev") {
				t.Errorf("a cluster was left: %s, %v", out, err)
			}
		})
	}
}

// The scripts in e2e/deploy run the blocks of sh under the headings that they name.
func TestScriptsFollowEveryBlockOfTheDeploymentPagesAndDrills(t *testing.T) {
	for name, script := range map[string]string{
		"deploy/plan.md": "server", "deploy/servers.md": "server", "deploy/security.md": "server", "repair/disasters.md": "server",
		"deploy/kubernetes.md": "kubernetes",
	} {
		calls := readDoc(t, "cmd/tidal/e2e/deploy/"+script)
		heading, inBlock := "", false
		for line := range strings.Lines(readDoc(t, "docs/"+name)) {
			line = strings.TrimSpace(line)
			language, isFence := strings.CutPrefix(line, "```")
			if isFence {
				inBlock = !inBlock
			}
			switch {
			case !inBlock && strings.HasPrefix(line, "#"):
				heading = strings.TrimLeft(line, "# ")
			case !inBlock || !isFence || language == "text":
			case language != "sh":
				t.Errorf("%s, %s: mark the block as sh, or as text if it is output", name, heading)
			case !strings.Contains(calls, "'"+heading+"'"):
				t.Errorf("%s: the script %s does not follow %q", name, script, heading)
			}
		}
	}
}

// guardOtherClusters gives the user at home a current context prod and another that is called dev. The test fails if
// their endpoint gets a request, or their file changes.
func guardOtherClusters(t *testing.T, home string) {
	t.Helper()
	prod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("another cluster got %s %s", r.Method, r.URL)
		w.WriteHeader(http.StatusTeapot)
	}))
	path := filepath.Join(home, ".config", "tidal", "config.toml")
	text := fmt.Sprintf("version = 1\ncurrent = 'prod'\n[clusters.prod]\nendpoints = [%[1]q]\n[clusters.dev]\nendpoints = [%[1]q]\n", prod.URL)
	if err := files.Replace(path, []byte(text), files.Private); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		prod.Close()
		if now, err := os.ReadFile(path); string(now) != text {
			t.Errorf("the user's contexts became %q: %v", now, err)
		}
	})
}

// text returns the page, or its sections without their subsections.
func (p *page) text(t *testing.T) string {
	t.Helper()
	whole := readDoc(t, p.name)
	if p.sections == nil {
		return whole
	}
	var b strings.Builder
	for _, heading := range p.sections {
		_, section, found := strings.Cut(whole, "# "+heading+"\n")
		if !found {
			t.Fatalf("%s has no heading %q", p.name, heading)
		}
		section, _, _ = strings.Cut(section, "\n##")
		b.WriteString(section + "\n")
	}
	return b.String()
}

// runShell returns the commands of a page: lines that begin with $ on pages with output, or
// with tidal on mixed pages.
func (p *page) runShell(t *testing.T, text string) string {
	t.Helper()
	only := strings.Contains(text, "$ tidal ")
	var b strings.Builder
	goesOn := false
	for line := range strings.Lines(fenced(text)) {
		command, said := strings.CutPrefix(strings.TrimSpace(line), "$ ")
		switch {
		case only && !goesOn && !said && !strings.HasPrefix(command, "tidal "):
			continue // not typed
		case only && said && !strings.HasPrefix(command, "tidal "):
			continue // another program's
		case !goesOn && slices.ContainsFunc(p.skip, func(s string) bool { return strings.Contains(line, s) }):
			continue
		}
		goesOn = strings.HasSuffix(command, "\\")
		b.WriteString(strings.TrimPrefix(line, "$ "))
	}
	out := b.String()
	for pair := range slices.Chunk(p.instead, 2) {
		if !strings.Contains(out, pair[0]) {
			t.Errorf("%s has no %q any more", p.name, pair[0])
		}
		out = strings.ReplaceAll(out, pair[0], pair[1])
	}
	return out
}
