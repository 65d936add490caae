package main_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// projectFiles returns the text of the files whose names end in suffix, without test data and build output.
func projectFiles(t *testing.T, suffix string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && path != "." && (e.Name()[0] == '.' || slices.Contains([]string{"testdata", "bin", "dist"}, e.Name())):
			return fs.SkipDir
		case e.Type().IsRegular() && strings.HasSuffix(path, suffix):
			text, err := os.ReadFile(filepath.Join(root, path))
			files[path] = string(text)
			return err
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func testNames(t *testing.T) []string {
	t.Helper()
	declaration := regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	var names []string
	for _, text := range projectFiles(t, "_test.go") {
		for _, m := range declaration.FindAllStringSubmatch(text, -1) {
			names = append(names, m[1])
		}
	}
	return names
}

// The documents cite tests as evidence. A name after -run or RUN= may be a prefix.
func TestDocumentsCiteOnlyExistingTests(t *testing.T) {
	names := testNames(t)
	citation := regexp.MustCompile(`(-run '?\^?|RUN=)?\b(Test[A-Z]\w+)`)
	for path, text := range projectFiles(t, ".md") {
		for _, m := range citation.FindAllStringSubmatch(text, -1) {
			if !slices.ContainsFunc(names, func(n string) bool { return n == m[2] || (m[1] != "" && strings.HasPrefix(n, m[2])) }) {
				t.Errorf("%s cites %s, which does not exist", path, m[2])
			}
		}
	}
}

func TestRelativeLinksInDocsResolve(t *testing.T) {
	pages := projectFiles(t, ".md")
	link := regexp.MustCompile(`\]\(([^)#:\s]*)(?:#([^)]*))?\)`)
	for page, text := range pages {
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			target := page
			if m[1] != "" {
				target = filepath.ToSlash(filepath.Join(filepath.Dir(page), m[1]))
			}
			if _, err := os.Stat(filepath.Join(root, target)); err != nil {
				t.Errorf("%s: %v", page, err)
			} else if m[2] != "" && !slices.Contains(anchors(pages[target]), m[2]) {
				t.Errorf("%s: %s has no heading #%s", page, target, m[2])
			}
			if isInstalledWithManual(page) && !isInstalledWithManual(target) {
				t.Errorf("%s links to %s, which the deb and the rpm lack: name the file without a link", page, target)
			}
		}
	}
}

// isInstalledWithManual reports whether goreleaser.yaml puts a file into /usr/share/doc/tidal.
func isInstalledWithManual(file string) bool {
	top, _, _ := strings.Cut(file, "/")
	return strings.HasSuffix(top, ".md") || slices.Contains([]string{"docs", "examples", "LICENSE"}, top)
}

// anchors returns the fragments by which GitHub links to the headings of a page.
func anchors(page string) []string {
	dropped := regexp.MustCompile(`[^\w -]`)
	var all []string
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(page, -1) {
		all = append(all, strings.ReplaceAll(dropped.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	return all
}

func TestHelpListsExactlyTheMakeTargets(t *testing.T) {
	makefile := projectFiles(t, "Makefile")["Makefile"]
	var targets []string
	for _, rule := range submatches(`(?m)^([a-z][a-z0-9 -]*):(?:[^=]|$)`, makefile) {
		targets = append(targets, strings.Fields(rule)...)
	}
	help, err := exec.CommandContext(t.Context(), "make", "--silent", "--directory", root, "help").CombinedOutput()
	if err != nil {
		t.Fatalf("make help: %v\n%s", err, help)
	}
	if targets[0] != "help" {
		t.Errorf("make without a target runs %s, want help", targets[0])
	}
	listed := append(submatches(`(?m)^make (\S+)`, string(help)), "help")
	for _, target := range slices.Concat(targets, listed) {
		if !slices.Contains(targets, target) || !slices.Contains(listed, target) {
			t.Errorf("make %s: is a target: %t; is in the help: %t", target, slices.Contains(targets, target), slices.Contains(listed, target))
		}
	}
}

func TestFilesNameOnlyExistingMakeTargets(t *testing.T) {
	targets := append(submatches(`echo 'make (\S+)`, projectFiles(t, "Makefile")["Makefile"]), "help")
	for path, text := range projectFiles(t, "") {
		for _, target := range submatches("`make ([a-z-]+)", text) {
			if !slices.Contains(targets, target) {
				t.Errorf("%s names make %s, which does not exist", path, target)
			}
		}
	}
}

// submatches returns the first group of each match.
func submatches(pattern, text string) []string {
	var all []string
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}

// Hints, comments and the files that tidal ships name pages by their paths.
func TestPagesThatOtherFilesNameExist(t *testing.T) {
	named := regexp.MustCompile(`docs/[a-z0-9/-]+\.md`) // A leading \b would make the search take seconds.
	for path, text := range projectFiles(t, "") {
		for _, page := range named.FindAllString(text, -1) {
			if _, err := os.Stat(filepath.Join(root, page)); err != nil {
				t.Errorf("%s names %s, which does not exist", path, page)
			}
		}
	}
}
