package operate

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/node/kit/usertext"
	"tidal/roll/plans"
	"tidal/roll/store"
)

// choosePlan returns the plan to run. It reads the plan that is saved at path and repeats its checks,
// and fails if the cluster has changed since then. If path is empty, it makes a new plan.
func (w *Session) choosePlan(ctx context.Context, path string, o plans.Options, b *store.Binary) (*plans.Plan, error) {
	if path == "" {
		return w.plan(ctx, o, b)
	}

	text, err := files.Interruptible(ctx, func() ([]byte, error) {
		text, err := files.ReadLimited(path, maxPlan)
		return text, fault.WithCode(fault.Config, err)
	})
	if err != nil {
		return nil, fmt.Errorf("read the plan: %w", err)
	}
	saved, err := parsePlan(text)
	if err != nil {
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s is not a plan: %w", path, err)), "`tidal roll --dry-run --out FILE` writes one")
	}

	v, err := w.cluster.View(ctx)
	if err != nil {
		return nil, fmt.Errorf("get the state of the cluster: %w", err)
	}
	if changes := saved.Changes(v); len(changes) > 0 {
		return nil, fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the cluster has changed since the plan was made: %s", phrase.FirstFew(changes))),
			newPlanHint(path))
	}

	// The saved results of the checks may be out of date, so the plan is made again from the saved options. It must not
	// stop more nodes together, or erase more, than the operator has seen.
	p, err := w.planFromView(ctx, v, saved.Options, nil)
	if err != nil {
		return nil, err
	}
	return p, cmp.Or(checkSets(saved, p, path), checkLosses(saved, p, path))
}

// checkLosses fails if the plan that was just made would erase something that the saved one does not list.
func checkLosses(saved, now *plans.Plan, path string) error {
	for _, loss := range now.Losses {
		if !saved.ListsLoss(loss.Subject) {
			change := fmt.Errorf("the cluster has changed since the plan was made: %s %s", loss.Subject, loss.Detail)
			return fault.WithHint(fault.WithCode(fault.Refused, change), newPlanHint(path))
		}
	}
	return nil
}

// checkSets compares a saved plan with the plan that was just made from its options. It fails if
// the new plan would stop two nodes together that the saved plan stops separately.
func checkSets(saved, now *plans.Plan, path string) error {
	for _, id := range now.Rolled() {
		for _, other := range now.StopsWith(id) {
			if !slices.Contains(saved.StopsWith(id), other) {
				return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the cluster has changed since the plan was made: %s and %s would stop together", id, other)),
					newPlanHint(path))
			}
		}
	}
	return nil
}

func newPlanHint(path string) string {
	return "make a new plan with `tidal roll --dry-run --out " + shelltext.Quote(path) + "`"
}

// maxPlan is the size limit of a saved plan, in bytes.
const maxPlan = 16 << 20

// parsePlan decodes a saved plan. If the JSON decoder reports the position of an error, the message has its line.
func parsePlan(text []byte) (*plans.Plan, error) {
	text = usertext.Decode(text)
	switch {
	case !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0:
		return nil, errors.New("the file is not UTF-8")
	case len(bytes.TrimSpace(text)) == 0:
		return nil, errors.New("the file is empty")
	}
	// Limit the number of values before decoding, because a decoded value may take a hundred times
	// as much memory as its text.
	if bytes.Count(text, []byte(",")) > 500_000 {
		return nil, errors.New("the file has more than 500,000 values")
	}

	var p plans.Plan
	err := json.Unmarshal(text, &p)

	lineAt := func(offset int64) int { return 1 + bytes.Count(text[:min(int(offset), len(text))], []byte{'\n'}) }
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		// The decoder's own message would show only the first byte of a multi-byte character.
		if r, size := utf8.DecodeRune(text[max(e.Offset-1, 0):]); size > 1 {
			return nil, fmt.Errorf("line %d: %#U is not allowed here in JSON", lineAt(e.Offset), r)
		}
		return nil, fmt.Errorf("line %d: %w", lineAt(e.Offset), err)
	}
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && e.Field != "" {
		return nil, fmt.Errorf("line %d: field %s cannot hold this %s", lineAt(e.Offset), e.Field, e.Value)
	}
	if e, ok := errors.AsType[*time.ParseError](err); ok {
		return nil, fmt.Errorf("the time %q is not of the form 2026-01-31T12:00:00Z", e.Value)
	}
	return &p, err
}
