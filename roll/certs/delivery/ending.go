package delivery

// This file has the last steps of a delivery, for whichever command ends its roll.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"tidal/node/kit/fault"
)

// FinishResumed follows a roll that `tidal roll resume` has completed. That roll has only the nodes which answered
// when it was planned, so this fails if any holder still lacks its certificate.
func (s *System) FinishResumed(ctx context.Context) error {
	f, err := s.readFolder()
	if err != nil {
		return err
	}
	if !f.hasAuthority() {
		return errors.Join(f.removeStaged(), s.unfinished(f.settleAsked(ctx, holdersOf(s.Cluster))))
	}

	holders := holdersOf(s.Cluster)
	f.postponeDropIfNeeded(ctx, holders)
	all, err := f.compareAll(ctx, holders)
	if err != nil {
		return err
	}

	var failures []error
	for _, c := range all {
		if c.silence != nil {
			failures = append(failures, c.silence)
		} else if !c.isCurrent() {
			failures = append(failures, fmt.Errorf("%s has not got its new files", c))
		}
	}
	return s.unfinished(errors.Join(failures...))
}

// unfinished reports the holders that a delivery has left out. It returns nil for a nil cause.
func (s *System) unfinished(cause error) error {
	if cause == nil {
		return nil
	}
	err := fault.WithCode(fault.Degraded, fmt.Errorf("not all certificates are known to be up to date: %w", cause))
	return fault.WithHint(err, "once those machines and their nodes answer, this delivers the rest: "+renewCommand(s.Cluster))
}

// Abandon follows the abort of a delivery's roll. It forgets what was asked, and removes the keys that were waiting. If
// a kill has left links on a machine, it turns those into plain files again.
func (s *System) Abandon(ctx context.Context) error {
	for _, err := range concurrently(holdersOf(s.Cluster), func(h holder) error { return h.finishKilledChange(ctx) }) {
		if err != nil {
			s.Notef("warning: a change that was killed may have left links, until the next renewal: %v", err)
		}
	}

	f := &folder{dir: s.Dir}
	if !s.Cluster.Config.HasSigner() {
		return f.forgetLockouts()
	}
	return errors.Join(f.forgetLockouts(), f.removeStaged(), os.RemoveAll(filepath.Join(s.Dir, askedFolder)))
}
