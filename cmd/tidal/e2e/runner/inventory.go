package main

import (
	"context"
	"errors"
	"go/build"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	module    = "tidal/"
	e2eFolder = "cmd/tidal/e2e"
	// faultsTag is the build tag of the deliberate defects, which control tests need.
	faultsTag = "faults"
)

// testFunction matches the first line of a test, a fuzz target or an example.
const testFunction = `(?m)^func ((?:Test|Fuzz|Example)(?:[^a-z(]\w*)?)\(`

// listTests returns the tests that this system builds with some build tags, sorted by their folder. It reads their names
// from the files, because `go test -list` would have to link a hundred programs first.
func listTests(ctx context.Context, repo repository, tags ...string) ([]check, error) {
	files, err := repo.listFiles(ctx, "ls-files", "-z", "--", "*_test.go", ":(exclude)*/testdata/*")
	if err != nil {
		return nil, err
	}
	system := build.Default
	system.BuildTags = tags
	pattern := regexp.MustCompile(testFunction)

	var tests []check
	for _, name := range files {
		dir := path.Dir(name)
		source, err := os.ReadFile(filepath.Join(string(repo), name))
		if errors.Is(err, fs.ErrNotExist) { // its removal is not committed yet
			continue
		}
		if err != nil {
			return nil, err
		}

		isBuilt, err := system.MatchFile(filepath.Join(string(repo), dir), path.Base(name))
		if err != nil {
			return nil, err
		}
		for _, match := range pattern.FindAllStringSubmatch(string(source), -1) {
			if isBuilt && match[1] != "TestMain" {
				tests = append(tests, check{Dir: dir, Name: match[1]})
			}
		}
	}

	slices.SortStableFunc(tests, func(a, b check) int { return strings.Compare(a.Dir, b.Dir) })
	return tests, nil
}

// packagesOf returns the folders of sorted tests as arguments for `go test`.
func packagesOf(tests []check) []string {
	var packages []string
	for _, k := range tests {
		packages = append(packages, "./"+k.Dir)
	}
	return slices.Compact(packages)
}
