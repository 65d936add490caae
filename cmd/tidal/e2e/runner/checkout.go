package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"go/build"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

const (
	module    = "tidal/"
	e2eFolder = "cmd/tidal/e2e"
)

// checkout is the state of the files that git does not ignore, whether they are committed or not.
type checkout struct {
	stamps   stamps
	paths    []string // sorted, and relative to the top
	contents map[string][]byte
	packages map[string]*goPackage // by folder

	// The digests of groups of files.
	everything, product, manual, testdata string
}

func readCheckout(ctx context.Context, root string) (*checkout, error) {
	listed, err := readStamps(ctx, root)
	if err != nil {
		return nil, err
	}
	c := &checkout{stamps: listed, paths: slices.Sorted(maps.Keys(listed)), contents: map[string][]byte{}, packages: map[string]*goPackage{}}
	for _, name := range c.paths {
		if c.contents[name], err = os.ReadFile(filepath.Join(root, name)); err != nil {
			return nil, err
		}
		if err = c.parse(root, name); err != nil {
			return nil, err
		}
	}
	c.everything = c.digestOf(func(string) bool { return true })
	c.product = c.digestOf(isProduct)
	c.manual = c.digestOf(isManual)
	c.testdata = c.digestOf(isTestdata)
	return c, nil
}

// parse adds a file to its package, if it is Go code that this system builds.
func (c *checkout) parse(root, name string) error {
	if path.Ext(name) != ".go" || isTestdata(name) || isHidden(name) {
		return nil
	}
	dir := path.Dir(name)
	var in builds
	var plainErr, raceErr error
	system := build.Default
	in.plain, plainErr = system.MatchFile(filepath.Join(root, dir), path.Base(name))
	system.BuildTags = []string{"race"}
	in.race, raceErr = system.MatchFile(filepath.Join(root, dir), path.Base(name))
	if in == (builds{}) {
		return errors.Join(plainErr, raceErr)
	}
	if c.packages[dir] == nil {
		c.packages[dir] = &goPackage{declarations: map[string][]*declaration{}}
	}
	return c.packages[dir].add(name, c.contents[name], in)
}

func isBelow(name, folder string) bool { return strings.HasPrefix(name+"/", folder+"/") }

func isHidden(name string) bool { return strings.HasPrefix(name, ".") }

func isManual(name string) bool { return name == "README.md" || isBelow(name, "docs") }

func isTestdata(name string) bool { return strings.Contains("/"+name, "/testdata/") }

func isTestCode(name string) bool {
	return strings.HasSuffix(name, "_test.go") || isBelow(name, e2eFolder)
}

// isProduct is true for a file of an unknown kind, so that a doubt repeats the tests.
func isProduct(name string) bool {
	return !isTestCode(name) && !isTestdata(name) && !isManual(name) && !isHidden(name) && path.Ext(name) != ".md" && name != "Makefile"
}

func (c *checkout) digestOf(selected func(name string) bool) string {
	var texts []string
	for _, name := range c.paths {
		if selected(name) {
			texts = append(texts, name, string(c.contents[name]))
		}
	}
	return digest(texts...)
}

func digest(texts ...string) string {
	sum := sha256.New()
	for _, text := range texts {
		fmt.Fprintf(sum, "%d %s", len(text), text)
	}
	return hex.EncodeToString(sum.Sum(nil)[:12])
}

// testedFolders returns the folders that have tests.
func (c *checkout) testedFolders() []string {
	all := slices.Sorted(maps.Keys(c.packages))
	return slices.DeleteFunc(all, func(dir string) bool { return len(c.packages[dir].tests)+len(c.packages[dir].raceTests) == 0 })
}

// moduleOf returns the folder of the go.mod that a folder belongs to.
func (c *checkout) moduleOf(dir string) string {
	for dir != "." && c.contents[dir+"/go.mod"] == nil {
		dir = path.Dir(dir)
	}
	return dir
}

// needsRaceDetector reports whether a package of the product, or one of its tests, starts goroutines or has locks.
func (c *checkout) needsRaceDetector(dir string) bool {
	return c.packages[dir].isConcurrent && !isBelow(dir, e2eFolder)
}

// inputsOf returns a digest of all that a test's result depends on: the product, the test code that the test reaches, and
// the scripts beside it. The manual, the test data, the Makefile and the installer count if that code names them.
func (c *checkout) inputsOf(dir, test string) string {
	texts := []string{c.filesBeside(dir)}
	for _, d := range c.reachedBy(dir, test) {
		texts = append(texts, d.code)
	}
	code := strings.Join(texts, "\n")
	inputs := []string{runtime.Version(), c.product, string(c.contents[path.Join(c.moduleOf(dir), "go.mod")]), code}
	if strings.Contains(code, "docs") || strings.Contains(code, ".md") {
		inputs = append(inputs, c.manual)
	}
	if strings.Contains(code, "testdata") || strings.HasPrefix(test, "Fuzz") {
		inputs = append(inputs, c.testdata)
	}
	if strings.Contains(code, `"make"`) {
		inputs = append(inputs, string(c.contents["Makefile"]))
	}
	if strings.Contains(code, ".ci") {
		inputs = append(inputs, string(c.contents[".ci/install"]))
	}
	return digest(inputs...)
}

// filesBeside returns the text of the scripts in a folder of process tests, and of the programs below it.
func (c *checkout) filesBeside(dir string) string {
	if !isBelow(dir, e2eFolder) {
		return ""
	}
	var text strings.Builder
	for _, name := range c.paths {
		isOwnCode := path.Dir(name) == dir && path.Ext(name) == ".go"
		if !isOwnCode && isBelow(name, dir) {
			text.WriteString(name)
			text.Write(c.contents[name])
		}
	}
	return text.String()
}
