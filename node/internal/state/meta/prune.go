package meta

import (
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// A revocation matters while a certificate that it covers can be valid. It leaves the list in three steps. Fading: only
// a node's issuer can have signed such a certificate, because the key is an enrolled client's or a later rotation has
// ended all others. Dated: every issuer runs, so none signs from an old replica. Pruned: one lifetime after that.

const (
	// MaxLife is the longest lifetime of an automatic certificate, in seconds.
	MaxLife = 397 * 24 * 3600
	// clockSlack is the time, in seconds, by which the clock of an issuer may be ahead.
	clockSlack = 3600
	// pruneBatch is the number of entries that one command changes.
	pruneBatch = 2000
)

// epoch dates an entry among the rotations.
func (v *View) epoch() uint64 { return v.KeyHistory.Rotations + 1 }

// BeforeRotation reports whether the last rotation began after an epoch.
func (v *View) BeforeRotation(epoch uint64) bool {
	return v.KeyHistory.Rotations > 0 && epoch <= v.KeyHistory.Rotations
}

func (d *draft) putKeyHistory(h wire.KeyHistory) {
	d.KeyHistory = h
	d.record(Change{Key: []byte(keyKeyHistory), Value: wire.AppendKeyHistory(nil, &h)})
}

// longestLife returns the longest lifetime of a certificate that an enrolled key can have got.
func (v *View) longestLife(e *wire.Enrolment) uint64 {
	switch {
	case e.Life != 0:
		return e.Life
	case e.Epoch == 0: // it is older than the history
		return MaxLife
	}
	return max(v.Trust.Life, v.KeyHistory.LongestLife)
}

// ageing holds the conditions under which revocations take their next step.
type ageing struct {
	*View

	now        uint64
	rotated    bool
	issuersRun bool
}

func (v *View) ageingAt(now uint64, rotated bool) ageing {
	issuersRun := !slices.ContainsFunc(v.Trust.Issuers, func(i wire.Issuer) bool { return !v.Live(i.Node) })
	return ageing{View: v, now: now, rotated: rotated && v.Rotation.Phase == api.RotateDone, issuersRun: issuersRun}
}

// step returns the state of an entry after its next step, and whether the entry stays.
func (a ageing) step(r *wire.Revocation) (s wire.RevocationState, stays bool) {
	s = r.RevocationState
	switch {
	case s.Deferred:
	case !s.Fading && a.rotated && a.BeforeRotation(s.Epoch):
		if r.Key == "" || len(a.Trust.Issuers) == 0 {
			return s, false
		}
		if s.Epoch == 0 {
			s.Life = MaxLife
		}
		s.Fading = true
	case s.Fading && s.Until == 0 && a.issuersRun:
		s.Until = a.now + s.Life + clockSlack
	case s.Fading && s.Until != 0 && s.Until <= a.now:
		return s, false
	}
	return s, true
}

// NeedsPrune reports whether a prune at this Unix time would change a revocation.
func (v *View) NeedsPrune(now uint64, rotated bool) bool {
	a := v.ageingAt(now, rotated)
	for i := range v.Revoked {
		if next, stays := a.step(&v.Revoked[i]); !stays || next != v.Revoked[i].RevocationState {
			return true
		}
	}
	return false
}

// prune takes up to pruneBatch revocations one step further.
func (d *draft) prune(now uint64, rotated bool) {
	a := d.ageingAt(now, rotated)
	history := d.KeyHistory
	kept := make([]wire.Revocation, 0, len(d.Revoked))
	for _, r := range d.Revoked {
		next, stays := a.step(&r)
		switch {
		case len(d.changes) >= pruneBatch || (stays && next == r.RevocationState):
			kept = append(kept, r)
		case stays:
			r.RevocationState = next
			kept = append(kept, r)
			d.record(revocationRecord(&r))
		default:
			d.record(Change{Key: []byte(revokedName(r))})
			d.dropEnrolments(func(e *wire.Enrolment) bool { return r.Key != "" && e.Key == r.Key })
			if r.Fading {
				history.PrunedUntil = max(history.PrunedUntil, r.Until-r.Life-clockSlack)
			}
		}
	}
	d.Revoked = kept
	if history != d.KeyHistory {
		d.putKeyHistory(history)
	}
}

// rotate advances a rotation of the certificate authority. Repeating the current phase has no effect, so
// retries are safe. A phase out of order and a second concurrent rotation are refused.
func (d *draft) rotate(c *wire.MetaCommand) wire.MetaAnswer {
	want := api.Rotation(c.Rotation)
	have := api.Rotation(d.Rotation)
	if err := want.Check(); err != nil {
		return refuse("%s", api.AsError(err).Message)
	}
	same := want.Old == have.Old && want.New == have.New
	switch {
	case same && want.Phase == have.Phase:
		return wire.MetaAnswer{}
	case !have.Active() && want.Phase == api.RotateTrust && (!same || have.Phase == api.RotateUndone):
	case same && api.Follows(have.Phase, want.Phase):
	case have.Active() && !same:
		return conflict("a rotation from root %.16s to root %.16s is in phase %s: finish or undo it first", have.Old, have.New, have.Phase)
	default:
		return conflict("phase %s does not follow phase %q of the rotation to root %.16s", want.Phase, have.Phase, want.New)
	}
	if want.Phase == api.RotateTrust && d.tracksKeys() {
		history := d.KeyHistory
		history.Rotations++
		d.putKeyHistory(history)
	}
	d.Rotation = c.Rotation
	d.record(Change{Key: []byte(keyRotation), Value: wire.AppendRotation(nil, &c.Rotation)})
	return wire.MetaAnswer{Changed: true}
}
