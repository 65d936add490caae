package main

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	"tidal/cmd/tidal/e2e/tier"
)

// The parts base and race are the work of .ci/run.
const (
	basePart = "base"
	racePart = "race"
)

// part is a group of checks that `make verify PART=NAME` runs.
type part struct {
	name      string
	tier      tier.Tier
	race      bool
	packages  int                   // that run at a time
	targets   []string              // of the Makefile
	hasFolder func(dir string) bool // says whether the tests of a folder belong to the part
}

// check is a top-level test, or a target of the Makefile.
type check struct {
	Dir  string `json:"dir,omitempty"` // "" for a target
	Name string `json:"name,omitempty"`
}

func (k check) String() string { return cmp.Or(k.Dir, "make") + " " + k.Name }

// subjects returns the folders of e2e that are parts. A test belongs to the deepest of them that holds it, and the tests
// of any other folder belong to the part random.
func subjects() []string {
	return strings.Fields(`
		restart released scale certs faults load backup commands
		interop interop/etcd interop/nats interop/valkey interop/patroni interop/pooler interop/certs
		etcd deploy`)
}

// nameOfSubject returns the name of a folder's part, such as interop-nats. It has no slash, because it also names files.
func nameOfSubject(folder string) string { return strings.ReplaceAll(folder, "/", "-") }

// parts returns the parts of `make verify` or `make soak`. The part base comes first, because the others leave out the
// tests that it has passed at their size.
func parts(size tier.Tier) []part {
	isInNoSubject := func(dir string) bool { return subjectOf(dir) == "" }
	all := []part{
		base(),
		race(size),
		{name: "random", tier: size, packages: 2, hasFolder: isInNoSubject},
	}
	for _, folder := range subjects() {
		name := nameOfSubject(folder)
		isInSubject := func(dir string) bool { return subjectOf(dir) == name }
		all = append(all, part{name: name, tier: size, packages: 1, hasFolder: isInSubject})
	}

	if size == tier.Soak {
		noFolder := func(string) bool { return false }
		all = append(all, part{name: "fuzz", tier: size, packages: 1, targets: []string{"fuzz"}, hasFolder: noFolder})
	}
	return all
}

func base() part {
	// The subject etcd is a module of its own, which needs other projects' programs for every test.
	isOutsideEtcd := func(dir string) bool { return subjectOf(dir) != "etcd" }
	return part{name: basePart, tier: tier.Smoke, packages: 4, targets: []string{"check", "demo"}, hasFolder: isOutsideEtcd}
}

// race returns the part that runs under the race detector, which makes a test about ten times as costly. So only
// `make soak` runs it everywhere.
func race(size tier.Tier) part {
	if size == tier.Soak {
		return part{name: racePart, tier: tier.Smoke, race: true, packages: 3, hasFolder: canHaveRaces}
	}
	return part{name: racePart, tier: tier.Fast, race: true, packages: 3, hasFolder: isMostConcurrent}
}

// canHaveRaces is false for the tests of real processes, into which the detector cannot see, and for the simulator, which
// has one event loop.
func canHaveRaces(dir string) bool { return !isBelow(dir, e2eFolder) && dir != "node/internal/sim" }

// mostConcurrentFolders returns the folders in which many goroutines share state while a node serves, or while a roll runs.
// Packages that mostly compute, such as the storage engine, cost the detector minutes and give it little to find.
func mostConcurrentFolders() []string {
	return strings.Fields(`
		node/internal/raft node/internal/placement/owner node/internal/cluster node/internal/rows node/internal/front
		node/internal/sys node/client node/proxy roll`)
}

// isMostConcurrent is also true for the package node itself, whose tests run all goroutines of whole nodes together.
func isMostConcurrent(dir string) bool {
	holdsDir := func(folder string) bool { return isBelow(dir, folder) }
	return dir == "node" || slices.ContainsFunc(mostConcurrentFolders(), holdsDir)
}

// subjectOf returns the name of the subject that a folder belongs to, or "".
func subjectOf(dir string) string {
	deepest := ""
	for _, folder := range subjects() {
		if isBelow(dir, path.Join(e2eFolder, folder)) && len(folder) > len(deepest) {
			deepest = folder
		}
	}
	return nameOfSubject(deepest)
}

// tests returns the tests of a part, sorted by their folder.
func (p part) tests(ctx context.Context, repo repository) ([]check, error) {
	tags := []string{faultsTag}
	if p.race {
		tags = append(tags, "race")
	}
	all, err := listTests(ctx, repo, tags...)
	return slices.DeleteFunc(all, func(k check) bool { return !p.hasFolder(k.Dir) }), err
}

// checks returns the targets and the tests of a part.
func (p part) checks(ctx context.Context, repo repository) ([]check, error) {
	var targets []check
	for _, name := range p.targets {
		targets = append(targets, check{Name: name})
	}
	tests, err := p.tests(ctx, repo)
	return append(targets, tests...), err
}

// repeatsBase reports whether the part has tests that the part base runs too, and would run them in the same way.
func (p part) repeatsBase() bool { return p.name != basePart && !p.race }
