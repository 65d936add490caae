package delivery

import (
	"context"
	"slices"

	"tidal/pki"
)

// PlanRotation returns the state from which Rotate would go on, and changes nothing. For a new
// rotation it looks at every node, and fails if something is in the way.
func (s *System) PlanRotation(ctx context.Context, choices Rotation) (Progress, error) {
	for _, domain := range choices.Allow {
		if _, err := pki.ParseName(domain); err != nil {
			return Progress{}, err
		}
	}
	progress, err := ReadProgress(s.Dir)
	if err != nil {
		return progress, err
	}
	if progress.Phase == "" {
		return s.planNewRotation(ctx, choices)
	}
	hint := "complete it first: " + s.NextCommand(progress)
	hasOtherDomains := len(choices.Allow) > 0 && !slices.Equal(choices.Allow, progress.Allow)
	switch {
	case progress.GoesBack:
		return progress, refusef(hint, "a rollback is under way")
	case hasOtherDomains || (choices.Rekey && !progress.Rekeys):
		return progress, refusef(hint, "a rotation is under way, which began without this --allow or --rekey")
	}
	return progress, nil
}

func (s *System) planNewRotation(ctx context.Context, choices Rotation) (Progress, error) {
	f, err := s.readFolder()
	if err != nil {
		return Progress{}, err
	}
	all, err := f.compareAll(ctx, holdersOf(s.Cluster))
	if err != nil {
		return Progress{}, err
	}
	for _, c := range all {
		if choices.Rekey && c.want.key == nil {
			return Progress{}, refusef("rotate without --rekey", "the key of %s is not in %s, so it cannot be replaced here", c, s.Dir)
		}
	}

	progress := Progress{Format: progressFormat, Phase: PhaseTrust, Rekeys: choices.Rekey, Allow: choices.Allow}
	progress.Adopts = slices.ContainsFunc(all, (*comparison).usesAnotherAuthority)
	if progress.Adopts {
		if len(choices.Allow) > 0 {
			return progress, refusef("leave out --allow", "the cluster moves to the folder's present authority, whose domains are fixed")
		}
		if progress.Outgoing, err = s.planMove(ctx, f, all); err != nil {
			return progress, err
		}
		return progress, s.checkNobodyIsCutOff(ctx, all, choices)
	}

	progress.Outgoing = []string{pki.Fingerprint(f.root)}
	if _, err = workFor(all, rules{}); err != nil {
		return progress, err
	}
	if _, err = s.knownMemberPorts(ctx, f); err != nil {
		return progress, err
	}
	return progress, s.checkNobodyIsCutOff(ctx, all, choices)
}

// checkNobodyIsCutOff refuses a rotation that would harm a member or a certificate which the recipe does not name.
func (s *System) checkNobodyIsCutOff(ctx context.Context, all []*comparison, choices Rotation) error {
	for _, c := range all {
		if !choices.Rekey && !c.getsAnotherKey() {
			continue
		}
		if err := c.checkKeyIsFree(ctx); err != nil {
			return err
		}
	}
	return s.checkRecipeHasAllMembers(ctx)
}
