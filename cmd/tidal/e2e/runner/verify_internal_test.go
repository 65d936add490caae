package main

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
)

func TestCheckRunsItsTierWithoutTheCallersVariablesAndPrintsFiguresAndSeeds(t *testing.T) {
	p := newProject(t, `func TestA(t *testing.T) {
		t.Log("figure: tier", os.Getenv("TIDAL_TEST")+os.Getenv("TIDAL_BIN"), "end")
		for _, seed := range []string{"7", "8", "9"} { t.Log("TIDAL_SEEDS=" + seed) }
	}`)
	t.Setenv("TIDAL_BIN", "another")
	p.expect(p.verification("load"), true, "load 1 0 0", "tier release end", "TIDAL_SEEDS=7-9", "every part has passed")
}

func TestSkipIsNotRunUntilTheTestPasses(t *testing.T) {
	p := newProject(t, `
		func TestWhole(t *testing.T) { if !marked("root") { t.Skip("needs root") } }
		func TestPart(t *testing.T) { t.Run("sub", TestWhole); t.Run("other", func(*testing.T) {}) }
		func TestNightly(t *testing.T) { t.Skip("too long for this run") }
		func TestOnlyNightlyCases(t *testing.T) { t.Run("large", TestNightly) }
		func TestOneNightlyCase(t *testing.T) { t.Run("large", TestNightly); t.Run("small", func(*testing.T) {}) }`)
	v := p.verification("load")
	p.expect(v, false, "load 1 0 2", "needs root", "never")
	p.mark("root")
	p.expect(v, true, "load 3 0 0", "left to make soak: 2")

	v.names = regexp.MustCompile("TestNightly")
	p.expect(v, false, "belong to a higher tier")
}

func TestSoakLeavesNoTestToAHigherTier(t *testing.T) {
	p := newProject(t, `func TestA(t *testing.T) { t.Skip("too long for this run") }`)
	v := p.verification("load")
	v.parts[0].tier = tier.Soak
	p.expect(v, false, "load 0 0 1")
}

func TestBrokenPackageNeverPasses(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	for name, tc := range map[string]struct{ tests, row, cause string }{
		"crash": {`
			func TestGood(t *testing.T) {}
			func TestWaiting(t *testing.T) { t.Parallel() }
			func TestCrash(t *testing.T) { go panic("boom"); select {} }
			func TestLater(t *testing.T) {}`, "load 1 1 2", "boom"},
		"failure after the tests": {`
			func TestMain(m *testing.M) { m.Run(); println("a leak"); os.Exit(1) }
			func TestA(t *testing.T) {}`, "load 0 1 0", "a leak"},
		"exit before the tests": {`
			func TestMain(m *testing.M) {}
			func TestA(t *testing.T) {}`, "load 0 0 1", "1 did not run"},
		"compiler error": {`func TestA(t *testing.T) { absent() }`, "load 0 0 1", "undefined: absent"},
		"no tests":       {"", "", "the part load has no tests"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, tc.tests)
			p.expect(p.verification("load"), false, tc.row, tc.cause)
		})
	}
}

// interrupter cancels a run when a test has passed.
type interrupter context.CancelFunc

func (cancel interrupter) Write(line []byte) (int, error) {
	if bytes.HasPrefix(line, []byte(passed)) {
		cancel()
	}
	return len(line), nil
}

func TestInterruptionLosesOnlyTheRunningTest(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `
		func TestFirst(t *testing.T) { ran(t) }
		func TestSecond(t *testing.T) { if !marked("again") { t.Fail() } }
		func TestThird(t *testing.T) { if !marked("again") { select {} } }`)
	v := p.verification("load")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	v.out = interrupter(cancel)
	if err := v.run(ctx); err == nil || !p.hasRun("TestFirst") {
		t.Fatalf("the interrupted run: %v", err)
	}
	const recordFile = ".verify/release/load.jsonl"
	text, err := os.ReadFile(filepath.Join(p.root, recordFile))
	if err != nil {
		t.Fatal(err)
	}
	p.write(recordFile, string(text)+"\n{\"torn")
	p.mark("again")
	p.expect(v, true, "2 of 3 checks to run", "load 3 0 0")
	if p.hasRun("TestFirst") {
		t.Error("the test that had passed ran again")
	}
}

const pathOfProduct = `const product = "../../../../node/"
`

func TestPassDuringAChangeIsNotRecorded(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, pathOfProduct+`func TestA(t *testing.T) { if !marked("calm") { os.WriteFile(product+"node.go", nil, 0o600) } }`)
	v := p.verification("load")
	p.expect(v, false, "load 0 0 1", "has changed during the run")

	p.git("checkout", ".")
	p.mark("calm")
	p.expect(v, true, "1 of 1 checks to run")
}

func TestFailureThatLeavesAFileBehindIsRecorded(t *testing.T) {
	p := newProject(t, pathOfProduct+`func TestA(t *testing.T) { os.WriteFile(product+"input", nil, 0o600); t.Fail() }`)
	v := p.verification("load")
	p.expect(v, false, "has changed during the run")

	p.git("clean", "--force")
	p.expectTable(v, false, "load 0 1 0")
}

// The runner may be killed before the package ends.
func TestQuickFailureIsRecordedAtOnce(t *testing.T) {
	p := newProject(t, `func TestA(t *testing.T) {}`)
	v := p.verification("load")
	p.expectTable(v, false, "load 0 0 1")

	results := newRecorder(v.ledger, v.parts[0])
	if err := results.note(t.Context(), e2eFolder+"/load", result{test: "TestA", outcome: failed}); err != nil {
		t.Fatal(err)
	}
	p.expectTable(v, false, "load 0 1 0")
}

func TestUncommittedChangeIsRefusedBeforeAnyTestRuns(t *testing.T) {
	p := newProject(t, `func TestA(t *testing.T) { ran(t) }`)
	p.write("node/new", "")
	p.expect(p.verification("load"), false, "this is not committed: node/new")
	if p.hasRun("TestA") {
		t.Error("the test has run")
	}
}

func TestLogAtTheTopIsNoChange(t *testing.T) {
	p := newProject(t, `func TestA(t *testing.T) { os.WriteFile("../../../../verify.txt", nil, 0o600) }`)
	p.expect(p.verification("load"), true)
}

func TestPassThatIsTooOldIsRepeated(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `func TestA(t *testing.T) {}`)
	v := p.verification("load")
	p.expect(v, true)
	v.ledger.since = time.Now()
	p.expect(v, true, "1 of 1 checks to run")
}

func TestSecondRunInACheckoutIsRefused(t *testing.T) {
	p := newProject(t, `func TestA(t *testing.T) {}`)
	lock, err := lockCheckout(p.root)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	p.expect(p.verification("load"), false, "another make verify")
}

func TestSelectionIsJudgedAloneAndMustNotBeEmpty(t *testing.T) {
	p := newProject(t, "func TestA(t *testing.T) {}\nfunc TestB(t *testing.T) { t.Fail() }")
	v := p.verification("base", "load")
	v.only = "load"
	v.names = regexp.MustCompile("TestA")
	p.expect(v, true, "base 0 0 4", "load 1 0 1", "passed, 1 in all; a release needs every check")
	v.names = regexp.MustCompile("TestAbsent")
	p.expect(v, false, "no check matches")
	v.only = "loads"
	p.expect(v, false, "the parts are base, load")
}

const testsOfEachOutcome = `
	func TestGood(t *testing.T) {}
	func TestBad(t *testing.T) { t.Error("wrong value") }
	func TestLong(t *testing.T) { t.Skip("too long for this run") }
	func TestLacking(t *testing.T) { t.Run("a", func(t *testing.T) { t.Skip("needs tmux") }); t.Run("b", TestLong) }`

func TestBaseRunsTargetsAndLeavesLongTestsToTheirParts(t *testing.T) {
	p := newProject(t, testsOfEachOutcome)
	p.write("Makefile", "check:\n\tfalse\ndemo:\n\ttrue\n")
	p.commit()
	t.Setenv("MAKEFLAGS", "i")
	p.expect(p.verification("base"), false, "base 2 2 1", "failed in base at "+p.head()+": make check")
}

func TestSummaryNamesFailuresAndSkips(t *testing.T) {
	p := newProject(t, testsOfEachOutcome)
	t.Setenv("GOFLAGS", "-skip=TestBad")
	var out strings.Builder
	err := summarize(t.Context(), &out, goTest{dir: p.root, args: []string{"./..."}}, func(result) {})
	expectOutput(t, out.String(), err, false, "wrong value", "needs tmux", "left 1 longer", "1 passed, 1 failed, 1 skipped")
	err = summarize(t.Context(), io.Discard, goTest{dir: p.root, args: []string{"./node"}}, func(result) {})
	expectOutput(t, "", err, false, "no test has run")
}
