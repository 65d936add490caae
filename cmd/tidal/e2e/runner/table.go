package main

import (
	"context"
	"fmt"
	"strings"
)

// tally counts checks.
type tally struct {
	passed, failed, notRun int
	seconds                float64
}

func (t *tally) add(e entry) {
	t.seconds += e.Seconds
	switch e.Outcome {
	case passed:
		t.passed++
	case failed:
		t.failed++
	default:
		t.notRun++
	}
}

func (t *tally) row(name string) string {
	return fmt.Sprintf("%-9s %6d %7d %8d %13.1f", name, t.passed, t.failed, t.notRun, t.seconds/60)
}

// report prints the failures and skips on the present code, and the table of all parts. It fails unless every selected
// check has passed.
func (v *verification) report(ctx context.Context) error {
	tree, err := readCheckout(ctx, v.root)
	if err != nil {
		return err
	}
	var all, selected tally
	rows := []string{"PART      PASSED  FAILED  NOT RUN  TEST MINUTES"}
	for _, p := range v.parts {
		entries, err := v.entriesOf(p, tree)
		if err != nil {
			return err
		}
		if len(entries) == 0 {
			return fmt.Errorf("the part %s has no tests", p.name)
		}
		var own tally
		for _, e := range entries {
			own.add(e)
			all.add(e)
			if v.isSelected(p, e.check) {
				selected.add(e)
			}
		}
		v.printProblems(p, entries)
		rows = append(rows, own.row(p.name))
	}
	fmt.Fprintf(v.out, "\nthe tests' output is in .verify/%s\n%s\n%s\n", v.tier, strings.Join(rows, "\n"), all.row("all"))
	return v.judge(all, selected)
}

// printProblems names the checks of a part that failed or skipped, and those without a result if they are few.
func (v *verification) printProblems(p part, entries []entry) {
	const few = 10
	var missing []string
	for _, e := range entries {
		switch {
		case e.Outcome == "" && v.isSelected(p, e.check):
			missing = append(missing, fmt.Sprintf("no result in %s: %s", p.name, e.check))
		case e.Outcome != "" && e.Outcome != passed:
			v.print(fmt.Sprintf("%s in %s: %s  %s  %s", e.Outcome, p.name, e.check, e.Reason, e.Log))
		}
	}
	if len(missing) > 0 && len(missing) <= few {
		v.print(strings.Join(missing, "\n"))
	}
}

func (v *verification) isSelected(p part, k check) bool {
	return (v.only == "" || v.only == p.name) && v.names.MatchString(k.Name)
}

func (v *verification) judge(all, selected tally) error {
	switch {
	case selected.failed+selected.notRun > 0:
		return fmt.Errorf("of the selected checks, %d failed and %d did not run", selected.failed, selected.notRun)
	case selected.passed == 0:
		return fmt.Errorf("no check matches %s", v.names)
	case all.failed+all.notRun > 0:
		v.print("the selected checks have passed; a release needs all")
	default:
		v.print("every check has passed on this code")
	}
	return nil
}
