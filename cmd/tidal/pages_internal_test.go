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

	"tidal/cmd/tidal/e2e/harness/manual"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/files"
)

// page is a page of the docs whose commands run in order in one shell.
type page struct {
	name          string
	sections      []string // headings whose commands run, in this order; none: the whole page
	before, after string   // commands that make what the page takes for given, and that clean up
	skip          []string // lines that have one of these; they want a terminal, a host name, hours or what the test itself is
	instead       []string // old and new, in pairs: what is another's on the page
	ports         []string // of the page, which the test replaces with free ports
	pasted        bool     // it starts a cluster of its own, and runs for a user whose current context is another
	zsh           bool     // it runs in an interactive zsh instead of bash
	prints        string   // a pattern for its output, beside the lines that its steps show

	afterFirst string // commands that adapt what the first step has written
}

const (
	startDev = "tidal dev --dir ./dev --detach\ntidal tables create orders\n"
	stopDev  = "tidal dev stop --dir ./dev\n"
)

func pages() []page {
	return slices.Concat(introductoryPages(), operatorPages(), repairPages())
}

func introductoryPages() []page {
	const rollUnderLoadAndTop = `(?s)roll 1 is done: 0 of \d{3,} requests were refused.*LEASE.*LAG`
	readme := page{name: "README.md", sections: []string{"Quick start"}, pasted: true, prints: rollUnderLoadAndTop}
	readmeInZsh := readme
	readmeInZsh.zsh = true
	byHand := page{
		name: "docs/start/by-hand.md", pasted: true, ports: []string{"8433", "8434", "8435"},
		before: "trap 'test ! -e pids || kill $(cat pids)' EXIT\n", after: "rm pids\nwait\n",
		// The brackets keep the ports of the generated files from being replaced in this command too.
		afterFirst: "sed -i 's/:843[3]/:8433/; s/:843[4]/:8434/; s/:843[5]/:8435/' certs/hosts/*/tidal.toml\n",
		prints:     rollUnderLoadAndTop,
	}
	byHandInZsh := byHand
	byHandInZsh.zsh = true
	return []page{
		readme,
		readmeInZsh,
		byHand,
		byHandInZsh,
		{name: "docs/start/tutorial.md", pasted: true},
		{name: "docs/start/tutorial.md", pasted: true, zsh: true},
		{
			sections: []string{"Create certificates", "In separate steps", "Expiry", "Renew", "Edit the trust bundle", "Diagnose"},
			name:     "docs/reference/certificates.md", before: "tidal certs gen --dir other --cluster other --node x\n",
			skip: []string{"check --server", "check --cluster", "check certs --cluster", "renew --dir certs --cluster"},
			instead: []string{
				"tls.csr --dir", "host/nodes/d/tls.csr --dir",
				"d797bae9eb5a", `"$(tidal certs bundle show --dir other | awk 'NR == 2 {print $(NF-1)}')"`,
				"certs --name node-a.example.com", "certs --name node-a.example.com || test $? = 1",
			},
		},
		{name: "examples/kubernetes/README.md"},
		{name: "docs/reference/behaviour.md", sections: []string{"Start"}, before: startDev, after: stopDev, skip: []string{"tidal serve"}},
		{
			name: "docs/reference/data.md", sections: []string{"History tables", "Make a table read-only", "Check that replicas agree"},
			before: startDev + "tidal tables create books\n", after: stopDev,
		},
	}
}

func operatorPages() []page {
	const fourNodes = "tidal dev --dir ./dev --detach --nodes 4\ntidal tables create orders\n"
	return []page{
		{
			name: "docs/operate/restart.md", sections: []string{"When a roll pauses", "Restart all nodes", "Drain", "Restart one node", "Hand a table over"},
			before: startDev + "tidal roll --pause-after 2 --settle 1s --yes || test $? = 8\n", after: stopDev,
			instead: []string{"tidal roll\n", "tidal roll --settle 1s <<<dev\n"},
		},
		{
			name:   "docs/operate/settings.md",
			before: startDev,
			after:  "tidal status >status.txt 2>&1\nif grep 'differs from' status.txt; then exit 1; fi\n" + stopDev,
			instead: []string{
				"ssh node-$n.example.com sudo tee -a /etc/tidal/", "tee -a dev/nodes/$n/",
				"tidal roll", "tidal roll --settle 1s",
			},
		},
		{
			name: "docs/operate/certificates.md",
			sections: []string{
				"Check the cluster", "Give a client a certificate", "Export for Java or HAProxy", "Renew", "Replace a key or a role",
				"Shut a client out", "Replace the authority", "Switch to automatic certificates",
			},
			before:  startDev + "echo sesame >password\n",
			after:   stopDev,
			instead: []string{"--cluster prod", "--cluster dev"},
		},
		{name: "docs/operate/monitor.md", sections: []string{"Look at a cluster", "In scripts"}, before: startDev, after: stopDev},
		{
			name: "docs/operate/scale.md", sections: []string{"Add nodes", "Remove nodes"},
			before: "tidal dev --dir ./dev --detach --nodes 5\n", after: stopDev,
			instead: []string{"tidal node remove d e", "tidal node remove d e <<<'d e'"},
		},
		{
			name: "docs/operate/scale.md", sections: []string{"Move a replica"}, after: stopDev,
			// Only the move to the node without a replica succeeds. It leaves the replicas on a, b and c.
			before: fourNodes + "for n in a b c; do tidal tables move orders --from d --to $n || true; done\n",
		},
		{
			name: "docs/operate/scale.md", sections: []string{"Dead nodes"}, after: stopDev,
			before: fourNodes + `kill -KILL "$(tidal dev status --dir ./dev | awk '$1 == "d" {print $3}')"` + "\n",
			// The command is refused until the node's lease has expired.
			instead: []string{"tidal node remove d --dead", "for _ in {1..30}; do tidal node remove d --dead <<<d && break; sleep 1; done"},
		},
	}
}

func repairPages() []page {
	const mistakes = `tidal tables create config --history 1h
printf '%s\n' '{"key":"app/a","value":"1"}' '{"key":"app/db","value":"pg"}' | tidal rows load config -
tidal certs issue client deploy=writer --table config
tidal rows remove config --prefix app/ --endpoint "$NODE" --ca dev/certs/bundle.crt --cert dev/certs/clients/deploy/tls.crt --key dev/certs/clients/deploy/tls.key
for key in namespaces/shop configmaps/shop/settings; do tidal rows put etcd /registry/$key object; done
tidal rows remove etcd --prefix /registry/
`
	const findNode = `NODE=$(tidal dev status --dir ./dev | awk '$1 == "a" {print $2}')` + "\n"
	return []page{
		{
			name: "docs/repair/undo.md", before: "tidal dev --dir ./dev --detach\n" + findNode + mistakes, after: stopDev,
			instead: []string{"--to 4-2", "--to 4-2 <<<config", "--to 14:05", "--to 3 <<<etcd"},
		},
		{
			name: "docs/repair/troubleshooting.md", sections: []string{"Troubleshooting", "A node is not ready", "Report a bug"},
			before: startDev + findNode, after: stopDev,
			instead: []string{"~/.config/tidal/prod", "dev/certs", "https://node-a.example.com:8433", "$NODE"},
		},
		{
			name: "docs/repair/troubleshooting.md", sections: []string{"Inspect a stopped node"}, before: startDev + stopDev,
			instead: []string{"/var/lib/tidal/data", "dev/nodes/a/data"},
		},
	}
}

// This test runs the pages that need no more than a cluster of `tidal dev`.
func TestPagesRunAsPrinted(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	for _, p := range pages() {
		name := p.name
		if p.zsh {
			name += " in zsh"
		}
		t.Run(name, p.run)
	}
}

// The README's commands for real hosts cannot run here, so they are compared with the printed steps.
func TestReadmeShowsTheStepsThatCertsGenPrints(t *testing.T) {
	steps, err := manual.Section(readDoc(t, "README.md"), "On real hosts")
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	gen := strings.ReplaceAll(steps[0].Commands, "'", "")
	printed := said(t, gen, map[string]string{"TIDAL_CONFIG": "contexts.toml"})
	for _, want := range []string{steps[1].Commands, "tidal context add prod "} {
		if !strings.Contains(printed, want) {
			t.Errorf("the command does not print %q:\n%s", want, printed)
		}
	}
}

// endOfStep is a line that the shell prints before the first step and after each step.
const endOfStep = "END-OF-STEP"

func (p *page) run(t *testing.T) {
	dir := t.TempDir()
	program := linkProgram(t, dir)
	steps := p.steps(t)
	const mark = "echo; echo " + endOfStep + "\n" // a value is printed without an end of line
	script := "set -eu\nmake() { test \"$1\" = build; }\n" + p.before + mark
	for i, step := range steps {
		script += step.Commands + mark
		if i == 0 {
			script += p.afterFirst
		}
	}
	script = p.withFreePorts(t, script)
	cmd := p.shell(t)
	// As in a terminal, a command that reads its input swallows the commands after it.
	cmd.Stdin = strings.NewReader(script + p.after)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "HOME="+dir, "TIDAL_CONFIG=", "TIDAL_CLUSTER=", "KUBECONFIG=")
	if p.pasted {
		guardOtherClusters(t, dir)
	}
	out, err := cmd.CombinedOutput()
	t.Logf("%s\n%s", script, out)
	if err != nil || !regexp.MustCompile(p.prints).Match(out) {
		t.Errorf("the commands of %s: %v; their output must match %q", p.name, err, p.prints)
	}
	compareSteps(t, steps, strings.Split(string(out), endOfStep)[1:])
	stop := exec.CommandContext(t.Context(), program, "dev", "stop", "--dir", filepath.Join(dir, "dev"))
	if said, stopErr := stop.CombinedOutput(); (stopErr != nil || !strings.Contains(string(said), "nothing runs")) && strings.Contains(script, "tidal dev") {
		t.Errorf("a cluster was left: %s, %v", said, stopErr)
	}
}

func (p *page) withFreePorts(t *testing.T, script string) string {
	t.Helper()
	var pairs []string
	for _, port := range p.ports {
		address := rig.FreePorts(t, 1)[0]
		pairs = append(pairs, port, strings.TrimPrefix(address, "127.0.0.1:"))
	}
	return strings.NewReplacer(pairs...).Replace(script)
}

// linkProgram makes the command available as bin/tidal in a folder too, and returns its path.
func linkProgram(t *testing.T, dir string) string {
	t.Helper()
	program, err := exec.LookPath("tidal")
	if err != nil {
		t.Fatal(err)
	}
	bin := filepath.Join(dir, "bin")
	if err = os.MkdirAll(bin, 0o755); err != nil {
		t.Fatal(err)
	}
	if err = os.Symlink(program, filepath.Join(bin, "tidal")); err != nil {
		t.Fatal(err)
	}
	return program
}

// shell returns a shell that reads its commands from its input.
func (p *page) shell(t *testing.T) *exec.Cmd {
	t.Helper()
	if !p.zsh {
		return exec.CommandContext(t.Context(), "bash")
	}
	rig.Need(t, "zsh")
	// Without its line editor and job control, zsh leaves the terminal of the test alone. It prints no prompt of its own then.
	return exec.CommandContext(t.Context(), "env", "PS1=", "PS2=", "zsh", "--no-rcs", "--interactive", "--no-zle", "--no-monitor", "--no-prompt-cr")
}

func compareSteps(t *testing.T, steps []manual.Step, outputs []string) {
	t.Helper()
	if len(outputs) <= len(steps) {
		t.Errorf("only %d of %d steps have ended", max(len(outputs)-1, 0), len(steps))
		return
	}
	for i, step := range steps {
		if err := step.Compare(outputs[i]); err != nil {
			t.Error(err)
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

// steps returns the steps of the page or of its sections, with the commands that the test runs.
func (p *page) steps(t *testing.T) []manual.Step {
	t.Helper()
	text := readDoc(t, p.name)
	var steps []manual.Step
	if p.sections == nil {
		steps = manual.Steps(text)
	}
	for _, heading := range p.sections {
		section, err := manual.Section(text, heading)
		if err != nil {
			t.Fatal(err)
		}
		steps = append(steps, section...)
	}
	mixed := someStepHas(steps, "$ tidal ")
	for i := range steps {
		steps[i].Commands = p.typed(steps[i].Commands, mixed)
	}
	for pair := range slices.Chunk(p.instead, 2) {
		if !someStepHas(steps, pair[0]) {
			t.Fatalf("%s has no %q any more", p.name, pair[0])
		}
		for i := range steps {
			steps[i].Commands = strings.ReplaceAll(steps[i].Commands, pair[0], pair[1])
		}
	}
	return steps
}

func someStepHas(steps []manual.Step, text string) bool {
	return slices.ContainsFunc(steps, func(s manual.Step) bool { return strings.Contains(s.Commands, text) })
}

// typed returns the commands of a block. Where blocks mix commands and output, those are the lines that begin with tidal or $ tidal.
func (p *page) typed(block string, mixed bool) string {
	var b strings.Builder
	goesOn := false
	for line := range strings.Lines(block) {
		command, said := strings.CutPrefix(strings.TrimSpace(line), "$ ")
		switch {
		case mixed && !goesOn && !said && !strings.HasPrefix(command, "tidal "):
			continue // not typed
		case mixed && said && !strings.HasPrefix(command, "tidal "):
			continue // another program's
		case !goesOn && slices.ContainsFunc(p.skip, func(s string) bool { return strings.Contains(line, s) }):
			continue
		}
		goesOn = strings.HasSuffix(command, "\\")
		b.WriteString(strings.TrimPrefix(line, "$ "))
	}
	return b.String()
}
