package main

import (
	"fmt"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
)

// top is the top of tidal's own checkout.
const top = "../../../.."

func readFromTop(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(top, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func namesOf(all []part) (names []string) {
	for _, p := range all {
		names = append(names, p.name)
	}
	return names
}

func TestEachTestBelongsToItsParts(t *testing.T) {
	p := newProject(t, "func TestProcess(t *testing.T) {}\nfunc TestMain(m *testing.M) {}")
	p.write(e2eFolder+"/etcd/differ/a_test.go", "package differ\nfunc TestOwnModule(t *testing.T) {}")
	p.write(e2eFolder+"/interop/a_test.go", "package interop\nfunc TestOuter(t *testing.T) {}")
	p.write(e2eFolder+"/interop/etcd/a_test.go", "package etcd\nfunc TestInner(t *testing.T) {}")
	p.write(e2eFolder+"/unlisted/a_test.go", "package unlisted\nfunc TestUnlisted(t *testing.T) {}")
	p.write(mostConcurrentFolders()[0]+"/a_test.go", "package a\nfunc FuzzConcurrent(f *testing.F) {}")
	p.write("node/node_plan9_test.go", "package node\nfunc TestOtherSystem(t *testing.T) {}")
	p.write("node/plain_test.go", "//go:build !race\n\npackage node\nfunc TestNoRace(t *testing.T) {}")
	p.write("node/testdata/a_test.go", "package data\nfunc TestInData(t *testing.T) {}")
	p.write("examples/a_test.go", "package a\nfunc Example() {\n// Output: x\n}\nfunc Testimony() {}")
	p.commit()

	partsByTest := func(size tier.Tier) map[string]string {
		found := map[string]string{}
		for _, x := range parts(size) {
			checks, err := x.checks(t.Context(), repository(p.root))
			if err != nil {
				t.Fatal(err)
			}
			for _, k := range checks {
				found[k.Name] += fmt.Sprintf("%s:%s ", x.name, x.tier)
			}
		}
		return found
	}

	const inBase = "base:smoke "
	want := map[string]string{
		"check":          inBase,
		"demo":           inBase,
		"fuzz":           "fuzz:soak ",
		"TestOwnModule":  "etcd:soak ",
		"TestProcess":    inBase + "load:soak ",
		"TestOuter":      inBase + "interop:soak ",
		"TestInner":      inBase + "interop-etcd:soak ",
		"TestUnlisted":   inBase + "random:soak ",
		"TestNoRace":     inBase + "random:soak ",
		"Example":        inBase + "race:smoke random:soak ",
		"FuzzConcurrent": inBase + "race:smoke random:soak ",
	}
	if got := partsByTest(tier.Soak); !maps.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}

	p.write("node/node_test.go", "package node\nfunc TestWholeNode(t *testing.T) {}")
	p.write("node/config/a_test.go", "package config\nfunc TestBelowNode(t *testing.T) {}")
	p.commit()
	inRelease := partsByTest(tier.Release)
	for test, want := range map[string]bool{"FuzzConcurrent": true, "TestWholeNode": true, "TestBelowNode": false, "Example": false} {
		if strings.Contains(inRelease[test], racePart) != want {
			t.Errorf("in the release check, %s belongs to %q", test, inRelease[test])
		}
	}
}

// partsRepeatedBy returns the parts of the release check that a change of a file repeats.
func partsRepeatedBy(file string) []string {
	return namesOf(slices.DeleteFunc(parts(tier.Release), func(p part) bool { return !p.isReachedBy(file) }))
}

func expectRepeats(t *testing.T, partsByFile map[string]string) {
	t.Helper()
	for file, want := range partsByFile {
		if got := strings.Join(partsRepeatedBy(file), " "); got != strings.TrimSpace("base race "+want) {
			t.Errorf("%s repeats %q, want base, race and %q", file, got, want)
		}
	}
}

func TestChangeRepeatsThePartsOfItsFolder(t *testing.T) {
	const all = "random restart released scale certs faults load backup commands " +
		"interop interop-etcd interop-nats interop-valkey interop-patroni interop-pooler interop-certs etcd deploy"
	expectRepeats(t, map[string]string{
		"go.mod":                              all,
		"unknown/file.go":                     all,
		".ci/install":                         all,
		e2eFolder + "/harness/rig/cluster.go": all,
		e2eFolder + "/load/idle_test.go":      "load",
		e2eFolder + "/deploy/server":          "deploy",
		"node/internal/raft/rafthost/host.go": "random restart released scale faults load backup etcd",
		"node/backup/file.go":                 "random released backup",
		"node/backups.go":                     "random restart released scale faults load",
		"node/node_test.go":                   "random",
		"pki/directory.go":                    "random released certs interop-certs",
		"docs/deploy/servers.md":              "random backup commands deploy",
		"docs/systems/valkey.md":              "random interop-valkey",
		"README.md":                           "random",
		"node/DESIGN.md":                      "",
		"CHANGELOG.md":                        "",
	})
}

func TestChangeForOneSystemRepeatsNoOtherSystem(t *testing.T) {
	expectRepeats(t, map[string]string{
		"roll/internal/system/etcd/rules.go":       "random interop-etcd deploy",
		"roll/internal/system/nats/rules.go":       "random interop-nats",
		"roll/internal/system/valkey/rules.go":     "random interop-valkey",
		"roll/internal/system/patroni/rules.go":    "random interop-patroni interop-pooler deploy",
		e2eFolder + "/interop/nats/page_test.go":   "interop-nats",
		e2eFolder + "/interop/etcd/import_test.go": "interop-etcd",
		e2eFolder + "/interop/rollssh_test.go":     "interop",

		e2eFolder + "/harness/foreign/damaged/rules.go": "interop-etcd interop-nats interop-valkey interop-patroni",
	})
}

// The imports come from the checkout, so this test fails when a helper gains a user that its row does not know.
func TestChangeOfASharedHelperRepeatsThePartsOfItsUsers(t *testing.T) {
	helpers := strings.Fields("node/kit node/rules pki/certrules pki/handshake roll/remote roll/contexts " + e2eFolder + "/harness")
	for _, row := range assignmentsOfSharedHelpers() {
		helpers = append(helpers, strings.Fields(row.folders)...)
	}

	err := fs.WalkDir(os.DirFS(top), ".", func(user string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if user != "." && entry.IsDir() && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "testdata") {
			return fs.SkipDir
		}
		if path.Ext(user) != ".go" {
			return nil
		}

		for _, imported := range ownImportsOf(t, user) {
			if slices.ContainsFunc(helpers, func(helper string) bool { return isBelow(imported, helper) }) {
				expectHelperRepeatsPartsOfUser(t, imported, user)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// ownImportsOf returns the folders of the checkout that a file imports.
func ownImportsOf(t *testing.T, file string) (folders []string) {
	t.Helper()
	parsed, err := parser.ParseFile(token.NewFileSet(), filepath.Join(top, file), nil, parser.ImportsOnly)
	if err != nil {
		t.Fatal(err)
	}

	for _, imported := range parsed.Imports {
		if folder, isOurs := strings.CutPrefix(strings.Trim(imported.Path.Value, `"`), module); isOurs {
			folders = append(folders, folder)
		}
	}
	return folders
}

func expectHelperRepeatsPartsOfUser(t *testing.T, helper, user string) {
	t.Helper()
	if partsAssignedTo(helper+"/doc.go") == everyPart {
		return
	}

	ofHelper := partsRepeatedBy(helper + "/doc.go")
	missing := slices.DeleteFunc(partsRepeatedBy(user), func(name string) bool { return slices.Contains(ofHelper, name) })
	if len(missing) > 0 {
		t.Errorf("%s imports %s, whose change does not repeat %v", user, helper, missing)
	}
}

// A row for a folder that has moved, or with a misspelled part, would silently repeat too little.
func TestTablesNameExistingFoldersAndParts(t *testing.T) {
	folders := mostConcurrentFolders()
	known := append(namesOf(parts(tier.Release)), everyPart)
	for _, row := range assignments() {
		folders = append(folders, strings.Fields(row.folders)...)
		for name := range strings.FieldsSeq(row.parts) {
			if !slices.Contains(known, name) {
				t.Errorf("there is no part %s", name)
			}
		}
	}

	for _, folder := range folders {
		if _, err := os.Stat(filepath.Join(top, folder)); err != nil {
			t.Error(err)
		}
	}
}

func TestWorkflowRunsEveryStepOfCIAndEveryPart(t *testing.T) {
	workflow := readFromTop(t, ".github/workflows/ci.yml")

	var steps []string
	for line := range strings.Lines(readFromTop(t, ".ci/run")) {
		if step, isStep := strings.CutPrefix(strings.TrimSpace(line), "step make "); isStep {
			steps = append(steps, step)
		}
	}
	for _, want := range []string{
		"step: [" + strings.Join(steps, ", ") + "]",
		"part: [" + strings.Join(namesOf(parts(tier.Soak)), ", ") + "]",
	} {
		if !strings.Contains(workflow, want) {
			t.Errorf("the workflow lacks %s", want)
		}
	}
}

// The workflow selects the tests of deploy by their names, so it would silently leave out one with a new kind of name.
func TestWorkflowLeavesOutOnlyKubernetes(t *testing.T) {
	selection := regexp.MustCompile(`tests: "(.*)"`).FindStringSubmatch(readFromTop(t, ".github/workflows/ci.yml"))
	if selection == nil {
		t.Fatal("the workflow selects no tests")
	}

	source := readFromTop(t, e2eFolder+"/deploy/deploy_test.go")
	for _, test := range regexp.MustCompile(testFunction).FindAllStringSubmatch(source, -1) {
		isSelected := regexp.MustCompile(selection[1]).MatchString(test[1])
		if isSelected == strings.HasPrefix(test[1], "TestKubernetes") {
			t.Errorf("the workflow runs %s: %t", test[1], isSelected)
		}
	}
}

func TestGuideNamesEveryPart(t *testing.T) {
	guide := readFromTop(t, "DEVELOPMENT.md")
	for _, name := range namesOf(parts(tier.Release)) {
		if !strings.Contains(guide, "`"+name+"`") {
			t.Errorf("DEVELOPMENT.md lacks the part %s", name)
		}
	}
}
