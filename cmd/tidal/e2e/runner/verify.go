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

	"golang.org/x/sync/errgroup"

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
	prepare func(context.Context, io.Writer) error

	printing sync.Mutex
	out      io.Writer
}

// run runs the selected checks that have not passed, and prints the table. It fails unless they all have passed.
func (v *verification) run(ctx context.Context) error {
	selected, err := v.selectedParts()
	if err != nil {
		return err
	}
	if err = v.prepare(ctx, v.out); err != nil {
		return err
	}
	for _, p := range selected {
		if ctx.Err() == nil {
			err = errors.Join(err, v.runPart(ctx, p))
		}
	}
	return errors.Join(err, v.report(context.WithoutCancel(ctx)))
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

func (v *verification) runPart(ctx context.Context, p part) error {
	tree, err := readCheckout(ctx, v.root)
	if err != nil {
		return err
	}
	entries, err := v.entriesOf(p, tree)
	if err != nil {
		return err
	}
	var due []check
	for _, e := range entries {
		if e.Outcome != passed && v.names.MatchString(e.Name) {
			due = append(due, e.check)
		}
	}
	if len(due) == 0 {
		return nil
	}
	begun := time.Now()
	fmt.Fprintf(v.out, "== %s: %d of %d checks to run\n", p.name, len(due), len(entries))
	err = v.runChecks(ctx, p, due)
	fmt.Fprintf(v.out, "== %s took %v\n", p.name, time.Since(begun).Round(time.Second))
	return errors.Join(err, v.withdrawChanged(context.WithoutCancel(ctx), p, due))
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
		e.check = k
		if e.Outcome != tooLong || p.tier != tier.Smoke {
			entries = append(entries, e)
		}
	}
	return entries, nil
}

func (v *verification) runChecks(ctx context.Context, p part, due []check) error {
	byFolder := map[string][]check{}
	for _, k := range due {
		if k.Dir != "" {
			byFolder[k.Dir] = append(byFolder[k.Dir], k)
		} else if err := v.runTarget(ctx, p, k); err != nil {
			return err
		}
	}
	var running errgroup.Group
	running.SetLimit(p.packages)
	for _, dir := range slices.Sorted(maps.Keys(byFolder)) {
		running.Go(func() error { return v.runPackage(ctx, p, byFolder[dir]) })
	}
	return running.Wait()
}

func (v *verification) runTarget(ctx context.Context, p part, k check) error {
	begun := time.Now()
	output, err := command(ctx, v.root, "make", k.Name).CombinedOutput()
	r := result{outcome: passed, output: string(output), seconds: time.Since(begun).Seconds()}
	if err != nil {
		r.outcome = failed
		r.output += err.Error()
	}
	return v.note(ctx, p, k, r)
}

// runPackage runs tests of one package. It fails only if it cannot record their results.
func (v *verification) runPackage(ctx context.Context, p part, tests []check) (err error) {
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
		err = errors.Join(err, v.note(ctx, p, byName[r.test], r))
	})
	if failure == nil || ctx.Err() != nil {
		return err
	}
	v.print(packageOutput + failure.Error())
	if len(ended[failed]) > 0 {
		return err
	}
	// The package failed outside its tests, as by a leak or a late race. Any test that passed may be the cause.
	for _, k := range ended[passed] {
		err = errors.Join(err, v.note(ctx, p, k, result{outcome: failed, reason: "its package failed afterwards", output: packageOutput}))
	}
	return err
}

// note records and prints a result, unless the run was interrupted, which fails tests.
func (v *verification) note(ctx context.Context, p part, k check, r result) error {
	const failureLines = 40
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the table shows the check as not run
	}
	e := entry{check: k, Outcome: r.outcome, Reason: r.reason, Ended: time.Now(), Seconds: r.seconds}
	isOneOfThousands := p.tier == tier.Smoke && k.Dir != ""
	if isOneOfThousands && r.outcome != failed {
		return v.recordOf(p).add(e, "")
	}
	lines := []string{fmt.Sprintf("%-7s %4.0f s  %s  %s", r.outcome, r.seconds, k, r.reason)}
	for line := range strings.SplitSeq(r.output, "\n") {
		if _, figure, found := strings.Cut(line, " "+tier.FigureMark); found {
			lines = append(lines, "\t\t  "+figure)
		}
	}
	if r.outcome == failed {
		lines = append(lines, harness.LastLines(r.output, failureLines))
	}
	err := v.recordOf(p).add(e, r.output)
	v.print(strings.Join(lines, "\n"))
	return err
}

func (v *verification) print(text string) {
	v.printing.Lock()
	defer v.printing.Unlock()
	fmt.Fprintln(v.out, strings.TrimSpace(text))
}

// withdrawChanged takes back the passes of checks whose code has changed since their part began. They may have tested
// the new code, and would count again for the old code once the change is undone.
func (v *verification) withdrawChanged(ctx context.Context, p part, ran []check) error {
	var unchanged []check
	tree, err := readCheckout(ctx, v.root)
	if err == nil {
		unchanged = p.checks(tree)
	}
	for _, k := range ran {
		if !slices.Contains(unchanged, k) {
			e := entry{check: k, Outcome: withdrawn, Reason: "its code changed while it ran", Ended: time.Now()}
			err = errors.Join(err, v.recordOf(p).add(e, ""))
		}
	}
	return err
}
