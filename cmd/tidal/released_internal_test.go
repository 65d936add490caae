package main

import (
	"errors"
	"flag"
	"fmt"
	goversion "go/version"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var record = flag.String("record", "", "write the record of this release into testdata/released")

// releasedDir has a folder for each release, with what that has stored. Only the newest also has its interfaces.
const releasedDir = "testdata/released"

// releasedFacts maps each name in a part of a release's interface to the facts that users rely on.
// `required`, `needs ROLE`, `<=N` and `>=N` are demands, which may be dropped or loosened.
// Other facts may only be added.
type releasedFacts map[string][]string

// subject is a part with a record of its own.
type subject struct {
	name   string // of the file
	breaks string // consequence for users if something is gone or different
	today  func(*testing.T) releasedFacts
}

func subjects() []subject {
	return []subject{
		{"commands", "scripts with it end with exit code 2", commandsToday},
		{"output", "scripts that read this field of the JSON on stdout miss it", outputToday},
		{"http", "clients of the HTTP API are refused, or miss what they read", httpToday},
		{"configuration", "nodes and commands refuse their file, or do not see the value", configurationToday},
		{"exit-codes", "supervisors and scripts take the wrong branch", exitCodesToday},
		{"error-codes", "clients take the wrong branch", errorCodesToday},
		{"metrics", "dashboards and alerts go silent", metricsToday},
		{"events", "whoever waits for this event waits for ever", eventsToday},
		{"go", "Go programs with it do not compile", goNamesToday},
	}
}

// This test compares the current program with what the manual of the previous release shows. CONTRIBUTING.md says how
// to record a release, and how to break something on purpose.
func TestReleasedInterfacesAreKept(t *testing.T) {
	var reports []string
	for _, s := range subjects() {
		today := s.today(t)
		if len(today) == 0 {
			t.Fatalf("no %s were found: the test looks in the wrong place", s.name)
		}

		recorded := recordOfPreviousRelease(t, s.name+".txt", today.String())
		for _, report := range breaks(parseOffer(recorded), today) {
			reports = append(reports, report+" ("+s.breaks+")")
		}
	}
	reports = append(reports, brokenColumns(t)...)

	steps := upgradeSteps(readDoc(t, "CHANGELOG.md"), previousRelease(t))
	for _, fault := range faultsOfBreaks(reports, readIntendedBreaks(t), steps) {
		t.Errorf("release %s: %s", previousRelease(t), fault)
	}
}

// recordOfPreviousRelease returns a file of that record. With -record, it first writes today's text into that file.
func recordOfPreviousRelease(t *testing.T, name, today string) string {
	t.Helper()
	if *record != "" {
		writeRecord(t, filepath.Join(*record, name), today)
	}

	text, err := os.ReadFile(filepath.Join(releasedDir, previousRelease(t), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// previousRelease returns the newest release that has a record.
func previousRelease(t *testing.T) string {
	t.Helper()
	return slices.MaxFunc(releases(t), func(a, b string) int { return goversion.Compare("go"+a, "go"+b) })
}

// releases returns the versions that have a record.
func releases(t *testing.T) []string {
	t.Helper()
	entries, err := os.ReadDir(releasedDir)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, e := range entries {
		if e.IsDir() {
			all = append(all, e.Name())
		}
	}
	return all
}

// writeRecord makes a file of the record of a release, which is never written again.
func writeRecord(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join(releasedDir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if errors.Is(err, fs.ErrExist) {
		t.Fatalf("%s is there: the record of a release is never rewritten", path)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, err = f.WriteString(text); err != nil {
		t.Error(err)
	}
	if err = f.Close(); err != nil {
		t.Error(err)
	}
}

// String returns the offer as its record has it, a line for each thing.
func (o releasedFacts) String() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(o)) {
		fmt.Fprintf(&b, "%s: %s\n", name, strings.Join(o[name], ", "))
	}
	return b.String()
}

func parseOffer(text string) releasedFacts {
	o := releasedFacts{}
	for line := range strings.Lines(text) {
		name, facts, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		o[name] = strings.Split(facts, ", ")
	}
	return o
}

// breaks lists the parts of an offer that are missing, changed or stricter.
func breaks(was, today releasedFacts) []string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(was)) {
		now, there := today[name]
		if !there {
			all = append(all, name+" is gone")
			continue
		}
		for _, fact := range was[name] {
			if !isDemand(fact) && !slices.Contains(now, fact) {
				all = append(all, fmt.Sprintf("%s was %q, and is %q", name, strings.Join(was[name], ", "), strings.Join(now, ", ")))
				break
			}
		}
		for _, fact := range now {
			if isDemand(fact) && !slices.ContainsFunc(was[name], func(old string) bool { return allows(fact, old) }) {
				all = append(all, fmt.Sprintf("%s has a new demand: %s", name, fact))
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(today)) {
		of, part, isPart := strings.Cut(name, takes)
		if was[name] == nil && was[of] != nil && isPart && slices.Contains(today[name], "required") {
			all = append(all, fmt.Sprintf("%s has a new demand: %s", of, part))
		}
	}
	return all
}

// takes separates a request from one of its parts in a name.
const takes = " takes "

// roles are those of clients, each with the rights of those before it.
func roles() []string {
	return []string{"needs nothing", "needs a certificate", "needs reader", "needs writer", "needs admin"}
}

func isDemand(fact string) bool {
	return fact == "required" || slices.Contains(roles(), fact) || strings.HasPrefix(fact, "<=") || strings.HasPrefix(fact, ">=")
}

// allows reports whether the demand fact is no stricter than the demand old.
func allows(fact, old string) bool {
	if i := slices.Index(roles(), fact); i >= 0 {
		return i <= slices.Index(roles(), old)
	}
	if fact == old || len(old) < 3 || fact[:2] != old[:2] {
		return fact == old
	}
	now, err := strconv.ParseFloat(fact[2:], 64)
	before, err2 := strconv.ParseFloat(old[2:], 64)
	return err == nil && err2 == nil && (now > before) == (fact[0] == '<')
}

func TestOnlyIncompatibleInterfaceChangesAreDetected(t *testing.T) {
	const was = `GET /rows: 200, needs reader
GET /rows takes limit: integer, <=100, >=1
GET /rows takes from: string
PUT /rows takes to: string, required
`
	for _, tt := range []struct{ old, now, want string }{
		{"", "", ""},
		{"GET /rows takes from: string\n", "", "GET /rows takes from is gone"},
		{"from: string", "from: integer", `GET /rows takes from was "string", and is "integer"`},
		{"from: string", "from: string, required", "GET /rows takes from has a new demand: required"},
		{"from: string", "from: string, <=9", "GET /rows takes from has a new demand: <=9"},
		{"from: string", "from: string, default x\nGET /rows takes more: string", ""},
		{"from: string", "from: string\nGET /rows takes more: string, required", "GET /rows has a new demand: more"},
		{"from: string", "from: string\nGET /new: 200\nGET /new takes more: string, required", ""},
		{"<=100", "<=99", "GET /rows takes limit has a new demand: <=99"},
		{"<=100", "<=1000", ""},
		{">=1", ">=2", "GET /rows takes limit has a new demand: >=2"},
		{">=1", ">=0", ""},
		{", <=100, >=1", "", ""},
		{"needs reader", "needs writer", "GET /rows has a new demand: needs writer"},
		{"needs reader", "needs nothing", ""},
		{"string, required", "string", ""},
	} {
		got := breaks(parseOffer(was), parseOffer(strings.Replace(was, tt.old, tt.now, 1)))
		if strings.Join(got, "\n") != tt.want {
			t.Errorf("%q became %q:\ngot  %q\nwant %q", tt.old, tt.now, got, tt.want)
		}
	}
}
