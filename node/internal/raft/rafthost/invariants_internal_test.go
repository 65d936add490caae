package rafthost

import (
	"errors"
	"fmt"
	"slices"
)

// CheckInvariants returns the violations of the invariants that the fields of Stepper and group state. The test
// cluster calls it after each pass. A Stepper with a deliberate defect is exempt.
func (s *Stepper) CheckInvariants() error {
	if s.o.Defect != NoDefect {
		return nil
	}
	var errs []error
	awake := 0
	for _, g := range s.list {
		if g.awake {
			awake++
		}
		for invariant, holds := range s.invariantsOf(g) {
			if !holds {
				errs = append(errs, fmt.Errorf("group %d in state %+v violates: %s", g.id, g.state, invariant))
			}
		}
	}
	if awake != s.ticking.awake {
		errs = append(errs, fmt.Errorf("%d groups are awake, and %d are counted", awake, s.ticking.awake))
	}
	if stored, err := s.o.DB.LastPass(); err != nil || stored != s.pass {
		errs = append(errs, errors.Join(fmt.Errorf("the pass is %d, and %d is stored", s.pass, stored), err))
	}
	return errors.Join(errs...)
}

func (s *Stepper) invariantsOf(g *group) map[string]bool {
	listedIf := func(list []*group, flag bool) bool {
		i := slices.Index(list, g)
		return flag == (i >= 0) && !slices.Contains(list[i+1:], g)
	}
	queued := 0
	for _, p := range g.queued {
		queued += len(p.data)
	}
	seq, ascending := uint64(0), true
	for _, r := range g.reads {
		ascending, seq = ascending && r.seq > seq, r.seq
	}
	applied, leads := g.log.Applied().Index, g.state.Leads
	return map[string]bool{
		"start <= applied <= commit <= last":       slices.IsSorted([]uint64{g.log.Start(), applied, g.log.Hard().Commit, g.log.Last()}),
		"an owner leads":                           !g.state.Owns || leads,
		"a leader names itself":                    !leads || g.state.Lead == g.state.Replica,
		"queuedBytes is the size of the queue":     g.queuedBytes == queued && queued <= maxQueued,
		"only a leader has appended proposals":     leads || len(g.appended) == 0,
		"only an owner has reads, in order":        (g.state.Owns || len(g.reads) == 0) && ascending && seq <= g.readSeq,
		"only a leader transfers or reconfigures":  leads || (g.transfer == nil && g.conf == nil),
		"only a leader has catch-ups and backoffs": leads || len(g.catchUps)+len(g.backoffs) == 0,
		"only applied entries are truncated":       g.truncateTo <= applied,
		"a group that must tick is awake":          g.awake || (g.state.Lead != 0 && !g.neverQuiesce),
		"an awake group is listed":                 (!g.awake || g.listed) && listedIf(s.ticking.groups, g.listed),
		"a log with work is listed":                (!g.needsLogScan() || g.logListed) && listedIf(s.logs, g.logListed),
		"unapplied entries are scheduled":          g.dirty || g.deferred || len(g.unapplied) == 0,
		"raft knows the applied index":             g.rn.BasicStatus().Applied == applied,
		"a dirty group is listed":                  listedIf(s.dirty, g.dirty),
		"a campaigning group is listed":            listedIf(s.campaigns, g.campaign.active),
	}
}
