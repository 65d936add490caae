package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/tier"
)

// verification is a call of `make verify` or `make soak`.
type verification struct {
	root    string
	tier    tier.Tier
	parts   []part
	only    string         // the part to run; "": all
	names   *regexp.Regexp // of the checks to run
	prepare func(context.Context, io.Writer)

	// since is the time before which a pass does not count.
	since time.Time

	tree *checkout // as it was when the run began
	stop context.CancelCauseFunc

	printing sync.Mutex
	out      io.Writer
}

// run runs the selected checks that have not passed, and prints the table. It fails unless they all have passed.
func (v *verification) run(ctx context.Context) error {
	selected, err := v.selectedParts()
	if err != nil {
		return err
	}
	if v.tree, err = readCheckout(ctx, v.root); err != nil {
		return err
	}
	lock, err := lockCheckout(v.root)
	if err != nil {
		return err
	}
	defer func() { _ = lock.Close() }()
	v.prepare(ctx, v.out)
	ctx, v.stop = context.WithCancelCause(ctx)
	defer v.stop(nil)
	for _, p := range selected {
		if ctx.Err() == nil {
			v.runPart(ctx, p)
		}
	}
	return errors.Join(v.report(context.WithoutCancel(ctx)), context.Cause(ctx))
}

func (v *verification) selectedParts() ([]part, error) {
	if v.only == "" {
		return v.parts, nil
	}
	var names []string
	for _, p := range v.parts {
		if p.name == v.only {
			return []part{p}, nil
		}
		names = append(names, p.name)
	}
	return nil, fmt.Errorf("there is no part %q; the parts are %s", v.only, strings.Join(names, ", "))
}

func (v *verification) recordOf(p part) record {
	return record{filepath.Join(v.root, ".verify", string(v.tier), p.name)}
}

func (v *verification) runPart(ctx context.Context, p part) {
	entries, err := v.entriesOf(p, v.tree)
	if err != nil {
		v.stop(err)
		return
	}
	var due []check
	for _, e := range entries {
		if e.Outcome != passed && v.names.MatchString(e.Name) {
			due = append(due, e.check)
		}
	}
	if len(due) == 0 {
		return
	}
	begun := time.Now()
	fmt.Fprintf(v.out, "== %s: %d of %d checks to run\n", p.name, len(due), len(entries))
	v.runChecks(ctx, p, due)
	fmt.Fprintf(v.out, "== %s took %v\n", p.name, time.Since(begun).Round(time.Second))
}

// entriesOf returns an entry for each check of a part. A check without a result on this code has no outcome. A part of
// the smoke tier has no entry for a test that another part runs instead.
func (v *verification) entriesOf(p part, tree *checkout) ([]entry, error) {
	recorded, err := v.recordOf(p).read()
	if err != nil {
		return nil, err
	}
	var entries []entry
	for _, k := range p.checks(tree) {
		e := recorded[k]
		if e.Outcome == passed && e.Ended.Before(v.since) {
			e = entry{}
		}
		e.check = k
		if e.Outcome != tooLong || p.tier != tier.Smoke {
			entries = append(entries, e)
		}
	}
	return entries, nil
}

func (v *verification) runChecks(ctx context.Context, p part, due []check) {
	byFolder := map[string][]check{}
	for _, k := range due {
		if k.Dir != "" {
			byFolder[k.Dir] = append(byFolder[k.Dir], k)
		} else {
			v.runTarget(ctx, p, k)
		}
	}
	folders := make(chan string, len(byFolder))
	for _, dir := range slices.Sorted(maps.Keys(byFolder)) {
		folders <- dir
	}
	close(folders)
	var workers sync.WaitGroup
	for range p.packages {
		workers.Go(func() {
			for dir := range folders {
				v.runPackage(ctx, p, byFolder[dir])
			}
		})
	}
	workers.Wait()
}

func (v *verification) runTarget(ctx context.Context, p part, k check) {
	begun := time.Now()
	output, err := command(ctx, v.root, "make", k.Name).CombinedOutput()
	r := result{outcome: passed, output: string(output), seconds: time.Since(begun).Seconds()}
	if err != nil {
		r.outcome = failed
		r.output += err.Error()
	}
	v.note(ctx, p, k, r)
}

// runPackage runs tests of one package.
func (v *verification) runPackage(ctx context.Context, p part, tests []check) {
	byName := map[string]check{}
	for _, k := range tests {
		byName[k.Name] = k
	}
	timeout := map[tier.Tier]string{tier.Smoke: "30m", tier.Release: "90m", tier.Soak: "5h"}[p.tier]
	pattern := "^(" + strings.Join(slices.Collect(maps.Keys(byName)), "|") + ")$"
	call := goTest{
		dir: filepath.Join(v.root, tests[0].Dir), tier: p.tier, race: p.race,
		args: []string{"-count=1", "-parallel=3", "-timeout=" + timeout, "-run=" + pattern, "."},
	}
	ended := map[outcome][]check{}
	var packageOutput string
	failure := call.run(ctx, func(r result) {
		if r.test == "" {
			packageOutput = r.output
			return
		}
		ended[r.outcome] = append(ended[r.outcome], byName[r.test])
		v.note(ctx, p, byName[r.test], r)
	})
	if failure == nil || ctx.Err() != nil {
		return
	}
	v.print(packageOutput + failure.Error())
	if len(ended[failed]) > 0 {
		return
	}
	// The package failed outside its tests, as by a leak or a late race. Any test that passed may be the cause.
	for _, k := range ended[passed] {
		v.note(ctx, p, k, result{outcome: failed, reason: "its package failed afterwards", output: packageOutput})
	}
}

// note records and prints a result, unless the run was interrupted, which fails tests. It stops the run if the checkout has
// changed, because nobody can tell which code the test has seen.
func (v *verification) note(ctx context.Context, p part, k check, r result) {
	if ctx.Err() != nil {
		return
	}
	isOneOfThousands := p.tier == tier.Smoke && k.Dir != "" && r.outcome != failed
	if isOneOfThousands {
		r.output = ""
	}
	err := v.tree.stamps.confirm(ctx, v.root)
	if err == nil {
		err = v.recordOf(p).add(entry{check: k, Outcome: r.outcome, Reason: r.reason, Ended: time.Now(), Seconds: r.seconds}, r.output)
	}
	if err != nil {
		v.stop(err)
	}
	if !isOneOfThousands {
		v.print(describe(k, r))
	}
}

// describe returns a line for a result, its figures, and the end of a failure's output.
func describe(k check, r result) string {
	const failureLines = 40
	lines := []string{fmt.Sprintf("%-7s %4.0f s  %s  %s", r.outcome, r.seconds, k, r.reason)}
	for line := range strings.SplitSeq(r.output, "\n") {
		if _, figure, found := strings.Cut(line, " "+tier.FigureMark); found {
			lines = append(lines, "\t\t  "+figure)
		}
	}
	if r.outcome == failed {
		nodeLogs := regexp.MustCompile(`(?m)^ +time=.*\n`) // they would push the cause out
		lines = append(lines, harness.LastLines(nodeLogs.ReplaceAllString(r.output, ""), failureLines))
	}
	return strings.Join(lines, "\n")
}

func (v *verification) print(text string) {
	v.printing.Lock()
	defer v.printing.Unlock()
	fmt.Fprintln(v.out, strings.TrimSpace(text))
}
