package delivery

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// Rotation holds the operator's choices for a rotation.
type Rotation struct {
	Rekey bool
	Allow []string // The new authority may also sign for these domains.
	// Confirm reports whether the operator allows a phase that could lock clients out.
	Confirm func(next Phase) bool
}

// Rotate begins or continues a rotation. It pauses before a phase that is not confirmed.
func (s *System) Rotate(ctx context.Context, choices Rotation) error {
	return s.exclusively(ctx, func() error {
		progress, err := s.PlanRotation(ctx, choices)
		if err != nil {
			return err
		}
		return s.runPhases(ctx, progress, choices)
	})
}

// Rollback returns to the old authority, which is possible until the phase drop begins.
func (s *System) Rollback(ctx context.Context, choices Rotation) error {
	return s.exclusively(ctx, func() error {
		progress, err := ReadProgress(s.Dir)
		switch {
		case err != nil:
			return err
		case progress.GoesBack:
			return s.runPhases(ctx, progress, choices)
		case progress.Phase == "":
			return refusef("", "no rotation is under way in %s", s.Dir)
		case progress.Adopts:
			return refusef("each node has its first files in .tidal/original, below tls.dir", "tidal cannot sign under the former authority, so it cannot go back")
		case progress.Phase != PhaseTrust && progress.Phase != PhaseIssue:
			return refusef("complete the rotation: "+s.NextCommand(progress), "the old authority is being dropped already")
		}
		roots, err := pki.StartRotation(ctx, s.Dir, time.Now()) // A killed command may not have got that far.
		if err != nil {
			return err
		}
		back := Progress{Phase: PhaseIssue, GoesBack: true, Outgoing: []string{roots.New}}
		if progress.Phase == PhaseTrust { // The new authority has signed nothing, so no client depends on it.
			back.Phase = PhaseDrop
		}
		return s.runPhases(ctx, back, choices)
	})
}

// NextCommand returns the command that continues a rotation.
func (s *System) NextCommand(progress Progress) string {
	if progress.GoesBack {
		return command("tidal", "certs", "rotate", "rollback", "--cluster", s.Cluster.Config.Name)
	}
	return command("tidal", "certs", "rotate", "--cluster", s.Cluster.Config.Name)
}

func (s *System) runPhases(ctx context.Context, progress Progress, choices Rotation) error {
	following := map[Phase]Phase{PhaseTrust: PhaseIssue, PhaseIssue: PhaseDrop, PhaseDrop: phaseRetire}
	for {
		if err := progress.save(s.Dir); err != nil {
			return err
		}
		if progress.Phase == phaseRetire {
			return s.retire()
		}
		if err := s.runPhase(ctx, &progress); err != nil {
			return err
		}

		s.Notef("phase %s is complete on every node", progress.Phase)
		progress.Phase = following[progress.Phase]
		if err := s.awaitOperator(progress, choices); err != nil {
			return err
		}
	}
}

func (s *System) runPhase(ctx context.Context, progress *Progress) error {
	if err := s.changeFolder(ctx, *progress); err != nil {
		return err
	}
	if err := s.renewForPhase(ctx, progress); err != nil {
		return err
	}

	err := s.deliver(ctx, rules{})
	isDropOfMove := progress.Adopts && progress.Phase == PhaseDrop
	if isDropOfMove && fault.CodeOf(err) == fault.Paused {
		s.Notef("note: a node cannot rejoin while its peers use certificates of the former authority. " +
			"If they have files that the recipe lacks, add those to tls.cert_files and tls.key_files before you go on")
	}
	if err != nil {
		return err
	}
	return s.checkMembersAreReady(ctx, *progress)
}

// changeFolder makes a phase's change to the authorities. Each of these steps can be repeated.
func (s *System) changeFolder(ctx context.Context, progress Progress) (err error) {
	now := time.Now()
	switch {
	case progress.Adopts:
		err = s.removeDroppedRoots(ctx)
	case progress.Phase == PhaseTrust:
		_, err = pki.StartWiderRotation(ctx, s.Dir, progress.Allow, now)
	case progress.Phase == PhaseIssue && progress.GoesBack:
		_, err = pki.UndoRotation(ctx, s.Dir, now)
	case progress.Phase == PhaseIssue:
		_, err = pki.SwitchAuthority(ctx, s.Dir, now)
	case progress.GoesBack:
		_, err = pki.EndUndo(ctx, s.Dir, now)
	default:
		_, err = pki.EndTrust(ctx, s.Dir, now)
	}
	return err
}

func (s *System) removeDroppedRoots(ctx context.Context) error {
	f, err := s.readFolder()
	if err != nil {
		return err
	}
	for _, root := range f.bundle {
		if f.progress.drops(root) {
			if _, err = pki.RemoveRoot(ctx, s.Dir, pki.Fingerprint(root), time.Now()); err != nil {
				return err
			}
		}
	}
	return nil
}

// renewForPhase makes the new keys, once. Otherwise it renews whatever has become due while the
// rotation was waiting for the operator.
func (s *System) renewForPhase(ctx context.Context, progress *Progress) error {
	if !progress.Rekeys || progress.HasNewKeys || progress.Phase != PhaseIssue {
		_, err := s.renewInFolder(ctx, pki.Renewal{})
		return err
	}
	if _, err := s.renewInFolder(ctx, pki.Renewal{All: true, Rekey: true}); err != nil {
		return err
	}
	progress.HasNewKeys = true
	return progress.save(s.Dir)
}

// awaitOperator says what the clients need before the next phase, and asks whether they have it.
func (s *System) awaitOperator(next Progress, choices Rotation) error {
	switch next.Phase {
	case PhaseIssue:
		s.Notef("Next, the nodes get certificates of the new authority. Before that, every client must trust %s, which has both authorities.",
			authority.BundleFile(s.Dir))
	case PhaseDrop:
		clients, _ := filepath.Glob(filepath.Join(s.Dir, "clients", "*")) // They serve only as examples.
		s.Notef("Next, the nodes stop trusting the outgoing authority, which cannot be undone. Before that, every client that has a certificate "+
			"must use a new one. `tidal certs issue` makes more than these: %s", strings.Join(clients, ", "))
	default:
		return nil
	}
	if !choices.Confirm(next.Phase) {
		err := fmt.Errorf("the rotation waits before the phase %s, because tidal cannot see the clients", next.Phase)
		hint := fmt.Sprintf("when they are ready: %s --clients-ready %s", s.NextCommand(next), next.Phase)
		return fault.WithHint(fault.WithCode(fault.Paused, err), hint)
	}
	if err := s.checkOwnCertificate(next); err != nil {
		return err
	}
	return s.rememberCopies(next.Phase == PhaseDrop)
}

func (s *System) retire() error {
	retired, err := pki.RetireAuthority(s.Dir)
	if err != nil {
		return err
	}
	if retired != "" {
		s.Notef("the retired authority is in %s: delete it", retired)
	}
	s.Notef("Clients trust the outgoing authority until they get %s again. Connections that are open stay open.", authority.BundleFile(s.Dir))

	f, err := s.readFolder()
	if err != nil {
		return err
	}
	for _, root := range f.bundle {
		if !root.Equal(f.root) {
			s.Notef("warning: the nodes still trust the authority %q; to end that, take it out with `tidal certs bundle remove`, and run: %s --force",
				root.Subject.CommonName, renewCommand(s.Cluster))
		}
	}
	return Progress{}.save(s.Dir)
}
