package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/files"
)

const sampleTests = e2eFolder + "/load/load_test.go"

// project is a small checkout with the subject load, which the real go command tests.
type project struct {
	t    *testing.T
	root string
}

// newProject takes the source of the tests. They may call ran, which notes their run, and marked, which reads a switch.
func newProject(t *testing.T, tests string) *project {
	t.Helper()
	needGit(t)
	p := &project{t: t, root: t.TempDir()}
	p.git("init")
	p.write("Makefile", "check demo:\n\ttrue\n")
	p.write("README.md", "")
	p.write("go.mod", "module tidal\ngo 1.26\n")
	p.write(".gitignore", "/.verify\n*.mark\n")
	p.write("node/node.go", "package node\n")
	p.write(sampleTests, `package load
		import ("os"; "os/exec"; "testing")
		func ran(t *testing.T) { exec.Command("touch", t.Name()+".mark").Run() } // unseen by Go's cache
		func marked(name string) bool { _, err := os.Stat(name+".mark"); return err == nil }
	`+tests)
	p.commit()
	return p
}

// commit commits all files, and returns the commit's short name.
func (p *project) commit() string {
	p.t.Helper()
	p.git("add", ".")
	p.git("-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false", "commit", "--allow-empty", "-m", "change")
	return p.head()
}

func (p *project) head() string {
	p.t.Helper()
	commit, err := repository(p.root).head(p.t.Context())
	if err != nil {
		p.t.Fatal(err)
	}
	return abbreviate(commit)
}

// change commits a change of a file, and returns the commit's short name.
func (p *project) change(name string) string {
	p.t.Helper()
	p.write(name, "changed after "+p.head())
	return p.commit()
}

func (p *project) git(args ...string) {
	p.t.Helper()
	if _, err := harness.Output(p.t.Context(), "git", append([]string{"-C", p.root}, args...)...); err != nil {
		p.t.Fatal(err)
	}
}

func needGit(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git, which is not installed")
	}
}

// write takes the indentation from the lines of a test file, because the runner finds tests as gofmt leaves them.
func (p *project) write(name, text string) {
	p.t.Helper()
	if strings.HasSuffix(name, "_test.go") {
		text = regexp.MustCompile(`(?m)^\t+`).ReplaceAllString(text, "")
	}
	if err := files.Replace(filepath.Join(p.root, name), []byte(text), files.Private); err != nil {
		p.t.Fatal(err)
	}
}

func (p *project) mark(name string) { p.write(e2eFolder+"/load/"+name+".mark", "") }

// hasRun reports whether a test has called ran since the last question.
func (p *project) hasRun(test string) bool {
	return os.Remove(filepath.Join(p.root, e2eFolder, "load", test+".mark")) == nil
}

// verification returns a release check that has only some parts.
func (p *project) verification(names ...string) *verification {
	return &verification{
		ledger: ledger{repo: repository(p.root), size: tier.Release}, names: regexp.MustCompile(""), out: io.Discard,
		parts:   slices.DeleteFunc(parts(tier.Release), func(x part) bool { return !slices.Contains(names, x.name) }),
		prepare: func(context.Context, io.Writer) {},
	}
}

// expect runs a check, and looks for phrases in its output and its error, with single spaces between the words.
func (p *project) expect(v *verification, succeeds bool, phrases ...string) {
	p.t.Helper()
	var out strings.Builder
	v.out = &out
	err := v.run(p.t.Context())
	expectOutput(p.t, out.String(), err, succeeds, phrases...)
}

// expectTable is like expect, but runs no test.
func (p *project) expectTable(v *verification, succeeds bool, phrases ...string) {
	p.t.Helper()
	var out strings.Builder
	v.out = &out
	err := v.show(p.t.Context())
	expectOutput(p.t, out.String(), err, succeeds, phrases...)
}

func expectOutput(t *testing.T, output string, err error, succeeds bool, phrases ...string) {
	t.Helper()
	words := strings.Join(strings.Fields(fmt.Sprintln(output, err)), " ")
	missing := slices.DeleteFunc(phrases, func(phrase string) bool { return strings.Contains(words, phrase) })
	if (err == nil) != succeeds || len(missing) > 0 {
		t.Fatalf("want success: %t; the output lacks %q:\n%s%v", succeeds, missing, output, err)
	}
}
