package main

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"tidal/cmd/tidal/e2e/tier"
)

// part is a group of checks that `make verify PART=NAME` runs.
type part struct {
	name     string
	tier     tier.Tier
	race     bool
	packages int // that run at a time
	checks   func(*checkout) []check
}

// check is a top-level test, or a target of the Makefile.
type check struct {
	Dir    string `json:"dir,omitempty"` // "" for a target
	Name   string `json:"name"`
	Inputs string `json:"inputs"` // a digest of the code that its result depends on
}

func (k check) String() string { return cmp.Or(k.Dir, "make") + " " + k.Name }

// subjects returns the folders of e2e that are parts. The tests of any other folder belong to base and random.
func subjects() []string {
	return strings.Fields("restart scale certs faults load backup commands interop etcd deploy")
}

func parts(size tier.Tier) []part {
	all := []part{
		{name: "base", tier: tier.Smoke, packages: 4, checks: baseChecks},
		{name: "race", tier: tier.Smoke, race: true, packages: 3, checks: raceChecks},
		{name: "random", tier: size, packages: 2, checks: growingChecks},
	}
	for _, name := range subjects() {
		checks := func(c *checkout) []check {
			return c.checks(func(dir, _ string) bool { return subjectOf(dir) == name })
		}
		all = append(all, part{name: name, tier: size, packages: 1, checks: checks})
	}
	if size == tier.Soak {
		fuzz := func(c *checkout) []check { return []check{{Name: "fuzz", Inputs: c.everything}} }
		all = append(all, part{name: "fuzz", tier: size, packages: 1, checks: fuzz})
	}
	return all
}

// subjectOf returns the subject that a folder belongs to, or "".
func subjectOf(dir string) string {
	for _, name := range subjects() {
		if isBelow(dir, path.Join(e2eFolder, name)) {
			return name
		}
	}
	return ""
}

func (c *checkout) checks(selected func(dir, test string) bool) (all []check) {
	for _, dir := range c.testedFolders() {
		for _, test := range c.packages[dir].tests {
			if selected(dir, test) {
				all = append(all, check{Dir: dir, Name: test, Inputs: c.inputsOf(dir, test)})
			}
		}
	}
	return all
}

// baseChecks returns what CI and a new user run. Some of it reads the whole checkout, so any change repeats all of it.
func baseChecks(c *checkout) []check {
	all := []check{{Name: "check", Inputs: c.everything}, {Name: "demo", Inputs: c.everything}}
	for _, dir := range c.testedFolders() {
		if subjectOf(dir) != "" && c.moduleOf(dir) != "." { // such a subject has no smoke tier
			continue
		}
		for _, test := range c.packages[dir].tests {
			all = append(all, check{Dir: dir, Name: test, Inputs: c.everything})
		}
	}
	return all
}

func raceChecks(c *checkout) (all []check) {
	for _, dir := range c.testedFolders() {
		if !c.needsRaceDetector(dir) {
			continue
		}
		for _, test := range c.packages[dir].raceTests {
			all = append(all, check{Dir: dir, Name: test, Inputs: c.inputsOf(dir, test)})
		}
	}
	return all
}

// growingChecks returns the tests outside the subjects that ask for the tier, most of them for a number of seeds.
func growingChecks(c *checkout) []check {
	asksForTier := func(d *declaration) bool { return slices.Contains(d.uses, symbol{e2eFolder + "/tier", "Pick"}) }
	return c.checks(func(dir, test string) bool {
		return subjectOf(dir) == "" && slices.ContainsFunc(c.reachedBy(dir, test), asksForTier)
	})
}
