package main

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
)

const (
	fileOfLoad       = "node/internal/raft/file"
	fileOfOtherParts = "pki/file"
)

func TestPassCountsUntilAFolderOfItsPartChanges(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `func TestA(t *testing.T) { ran(t) }`)
	v := p.verification("load")
	p.expectTable(v, false, "load 0 0 1 0.0 never")
	first := p.head()
	p.expect(v, true, "load 1 0 0", first+" nothing", "every part has passed")
	p.hasRun("TestA")

	p.change(fileOfOtherParts)
	p.expect(v, true, "load 1 0 0", first+" only other parts' folders")
	if p.hasRun("TestA") {
		t.Error("a change of another part's folder has repeated the test")
	}

	second := p.change(fileOfLoad)
	p.expectTable(v, false, "load 0 0 1", first+" "+fileOfLoad, "parts that have yet to pass: load")
	p.expect(v, true, "load 1 0 0", second+" nothing")
	if !p.hasRun("TestA") {
		t.Error("the test did not run on the new code")
	}
}

func TestEveryKindOfChangeVoidsAPass(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `func TestA(t *testing.T) {}`)
	commit := p.change(fileOfLoad)
	v := p.verification("load")
	p.expect(v, true)

	for name, change := range map[string]func(){
		"not committed":                  func() { p.write(fileOfLoad, "other text") },
		"new file that git was not told": func() { p.write(fileOfLoad+"2", "") },
		"removed":                        func() { p.git("rm", fileOfLoad) },
		"moved to another part's folder": func() { p.git("mv", fileOfLoad, "LICENSE"); p.commit() },
	} {
		t.Log(name)
		change()
		p.expectTable(v, false, "load 0 0 1", commit+" "+fileOfLoad)

		p.git("reset", "--hard", commit)
		p.git("clean", "--force")
		p.expectTable(v, true)
	}
}

func TestPassAtACommitThatIsGoneDoesNotCount(t *testing.T) {
	p := newProject(t, `func TestA(t *testing.T) {}`)
	p.change(fileOfOtherParts)
	v := p.verification("load")
	p.expect(v, true)

	p.git("reset", "--hard", "HEAD~")
	p.git("reflog", "expire", "--expire=now", "--all")
	p.git("update-ref", "-d", "ORIG_HEAD")
	p.git("prune")
	p.expectTable(v, false, "load 0 0 1", "unknown, because git cannot compare")
}

func TestFailureOutlastsRepeatsAndProseButNotAChangeOfAnyCode(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `
		func TestFlaky(t *testing.T) { if !marked("luck") { t.Error("no luck") } }
		func TestGood(t *testing.T) {}`)
	failedAt := p.head()
	v := p.verification("load")
	p.expect(v, false, "load 1 1 0", "no luck")
	p.mark("luck")
	p.expect(v, false, "load 1 1 0", "it is flaky", "never")

	p.change("CHANGELOG.md")
	p.change("LICENSE")
	p.expect(v, false, "load 1 1 0", "failed in load at "+failedAt, "it is flaky")

	p.change(fileOfOtherParts)
	p.expect(v, true, "load 2 0 0", "failed in load at "+failedAt+", and then passed on the same code")
}

// The tests of base read the prose, so a change of it may be the fix. But it may also have nothing to do with the failure.
func TestFailureThatProseMayHaveMendedStaysInTheReport(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `func TestFlaky(t *testing.T) { if !marked("luck") { t.Fail() } }`)
	p.runAsCI(false)
	p.mark("luck")
	p.change("CHANGELOG.md")
	p.expect(p.verification("base"), true, "and then passed on the same code")
}

func TestProseMendsNoRace(t *testing.T) {
	onlyProse := changes{all: []string{"README.md"}, reaching: []string{"README.md"}}
	h := history{part: race(tier.Release), changesSince: map[string]changes{"earlier": onlyProse}}
	if h.mayBeMendedSince("earlier") {
		t.Error("a change of the README removes a failure under the race detector")
	}
}

func TestFailedSeedsAreRepeatedUntilTheyPass(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `func TestGenerated(t *testing.T) {
		seed := os.Getenv("TIDAL_SEEDS")
		if seed == "" && marked("luck") { seed = "8" }
		if seed == "" { seed = "7" }
		t.Log("TIDAL_SEEDS=" + seed)
		if seed == "7" && !marked("fix") { t.Fail() }
	}`)
	v := p.verification("load")
	p.expect(v, false, "TIDAL_SEEDS=7")
	p.mark("luck")
	p.change(fileOfLoad)
	p.expect(v, false, "TIDAL_SEEDS=7", "load 0 1 0")

	p.mark("fix")
	p.change(fileOfLoad)
	p.expect(v, true, "TIDAL_SEEDS=7", "TIDAL_SEEDS=8")
}

func TestSeedsOfTwoDrawsAreNoRange(t *testing.T) {
	for seeds, want := range map[string]string{"": "", "7": "7", "7 8 9": "7-9", "500 7": "7", "500 7 8": "7-8"} {
		var output strings.Builder
		for seed := range strings.FieldsSeq(seeds) {
			output.WriteString("a_test.go:1: TIDAL_SEEDS=" + seed + "\n")
		}
		if got := seedsIn(output.String()); got != want {
			t.Errorf("the seeds %q are recorded as %q, want %q", seeds, got, want)
		}
	}
}

func TestReleaseCheckFailsUntilSoakHasPassedWhatItFailed(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `func TestA(t *testing.T) { if os.Getenv("TIDAL_TEST") == "soak" && !marked("fix") { t.Fail() } }`)
	soak := p.verification("load")
	soak.ledger.size = tier.Soak
	soak.parts[0].tier = tier.Soak
	p.expect(soak, false)

	p.expect(p.verification("load"), false, "load 1 0 0", "failed in load of make soak", "has not seen mended")
	p.mark("fix")
	p.change(fileOfOtherParts)
	p.expectTable(p.verification("load"), false, "failed in load of make soak")

	p.expect(soak, true)
	p.expectTable(p.verification("load"), true)
}

func TestPartPassesOnlyWithAllItsTestsAtOneCommit(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `
		func TestA(t *testing.T) {}
		func TestB(t *testing.T) { if !marked("root") { t.Skip("needs root") } }`)
	v := p.verification("load")
	p.expect(v, false, "load 1 0 1", "never")

	p.change(fileOfOtherParts)
	p.mark("root")
	p.expect(v, true, "2 of 2 checks to run")
}

// testsOfEachSize note their run at the tier release.
const testsOfEachSize = `
	func atRelease(t *testing.T) bool { is := os.Getenv("TIDAL_TEST") == "release"; if is { ran(t) }; return is }
	func TestSame(t *testing.T) { atRelease(t) }
	func TestGrows(t *testing.T) { if !atRelease(t) { t.Log("` + tier.GrowsMark + `") } }
	func TestLong(t *testing.T) { if !atRelease(t) { t.Skip("` + tier.TooLong + `") } }
	func TestLongCase(t *testing.T) { atRelease(t); t.Run("short", func(*testing.T) {}); t.Run("long", TestLong) }
	func TestLacking(t *testing.T) { if !atRelease(t) { t.Skip("needs tmux") } }`

func TestPartLeavesOutOnlyWhatBaseHasPassedAtTheSameSize(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, testsOfEachSize)
	p.expect(p.verification("base", "load"), false, "load: 4 of 4 checks to run", "load 4 0 0")

	for test, want := range map[string]bool{"TestSame": false, "TestGrows": true, "TestLong": true, "TestLongCase": true, "TestLacking": true} {
		if got := p.hasRun(test); got != want {
			t.Errorf("%s has run at the tier release: %t", test, got)
		}
	}
}

func TestPartRunsAllItsTestsIfBaseHasNotRunAtItsCommit(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `func TestA(t *testing.T) {}`)
	p.expect(p.verification("base", "load"), true, "load 0 0 0", "every part has passed")
	p.change(fileOfLoad)
	p.expect(p.verification("load"), true, "load: 1 of 1 checks to run")
}

func TestTestThatIsFlakyInBaseStandsInForNothing(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `func TestFlaky(t *testing.T) { if !marked("luck") { t.Fail() } }`)
	p.expect(p.verification("base"), false)
	p.mark("luck")
	p.expect(p.verification("base", "load"), false, "it is flaky", "load: 1 of 1 checks to run")
}

// runAsCI does what `make test TIER=smoke` does.
func (p *project) runAsCI(succeeds bool, phrases ...string) {
	p.t.Helper()
	var out strings.Builder
	err := summarizeAndRecord(p.t.Context(), &out, repository(p.root), base(), []string{uncached, "./..."})
	expectOutput(p.t, out.String(), err, succeeds, phrases...)
}

func TestReleaseCheckAcceptsWhatCIHasPassedAtItsCommit(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	p := newProject(t, `func TestA(t *testing.T) { ran(t) }`)
	p.runAsCI(true)
	p.hasRun("TestA")

	p.expect(p.verification("base", "load"), true, "base: 2 of 3 checks to run", "base 3 0 0")
	if p.hasRun("TestA") {
		t.Error("the test ran again")
	}
}

func TestCIWithUncommittedChangesPassesButRecordsNothing(t *testing.T) {
	p := newProject(t, `func TestA(t *testing.T) {}`)
	p.write(fileOfLoad, "")
	p.runAsCI(true, "1 passed", "make verify will run these tests again", fileOfLoad)

	p.git("clean", "--force", "-d")
	p.expectTable(p.verification("base"), false, "base 0 0 3")
}

func TestFailureInCIStaysOnRecord(t *testing.T) {
	p := newProject(t, `func TestA(t *testing.T) { t.Fail() }`)
	p.runAsCI(false)
	p.expectTable(p.verification("base"), false, "base 0 1 2")
}
