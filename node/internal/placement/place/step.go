package place

import "slices"

// Replica is the metadata's record of a replica.
type Replica struct {
	ID      uint64
	Voter   bool
	Leaving bool // dropped once its removal from the group is reported to the metadata
}

// Group is the leader's view of a raft group, with its desired configuration. Replicas are given by raft id.
type Group struct {
	Leader   uint64
	Voters   []uint64 // in the applied configuration
	Learners []uint64
	Joint    bool     // it is between two configurations
	Applied  uint64   // index of the last applied entry
	Settled  bool     // a majority of the voters knows the configuration for certain
	CaughtUp []uint64 // replicas that respond and are nearly caught up
	Unfit    []uint64 // replicas that may not take over, as on a node that is draining or down

	Record       []Replica
	RecordedAt   uint64 // Applied of the last report that changed the record
	WantVoters   []uint64
	WantLearners []uint64
}

// Step is one atomic configuration change. Learners are added one at a time.
type Step struct {
	AddLearner uint64   // 0: none
	AddVoters  []uint64 // learners to promote
	Demote     []uint64 // voters that become learners
	Remove     []uint64
	HandOver   bool // the leader must hand over first, since it is to be removed
	Report     bool // the configuration must first be reported to the metadata
}

// IsZero reports whether there is nothing to do now.
func (s *Step) IsZero() bool {
	return s.AddLearner == 0 && len(s.AddVoters) == 0 && len(s.Demote) == 0 && len(s.Remove) == 0 && !s.HandOver && !s.Report
}

// Next returns the next step towards a group's desired configuration. The result of each step is reported to the
// metadata before the next, and only once it has settled, because nodes delete replicas based on that report. New
// replicas join as learners. Once all have caught up, one change promotes them and removes the leaving voters, so the
// group never stays at the wrong size. A leader hands over before its removal; if no remaining voter can take
// over, it first promotes a successor.
func Next(g Group) Step {
	switch {
	case g.Joint:
		return Step{}
	case differs(&g):
		return report(&g)
	}
	for _, id := range slices.Concat(g.WantVoters, g.WantLearners) {
		if !slices.Contains(g.Voters, id) && !slices.Contains(g.Learners, id) {
			return Step{AddLearner: id}
		}
	}
	var promoted []uint64
	for _, id := range g.WantVoters {
		if slices.Contains(g.Learners, id) {
			if !slices.Contains(g.CaughtUp, id) {
				return Step{Remove: superfluous(g)} // leaving voters stay until the learners have caught up
			}
			promoted = append(promoted, id)
		}
	}
	return changeVoters(&g, promoted)
}

// changeVoters returns the next step once all new replicas have caught up.
func changeVoters(g *Group, promoted []uint64) Step {
	var leaving, successors []uint64
	leaderGoes := false
	for _, id := range g.Voters {
		switch {
		case slices.Contains(g.WantVoters, id):
			if id != g.Leader && !slices.Contains(g.Unfit, id) {
				successors = append(successors, id)
			}
		case id == g.Leader:
			leaderGoes = true
		default:
			leaving = append(leaving, id)
		}
	}
	switch {
	case leaderGoes && len(successors) > 0:
		return Step{HandOver: true}
	case leaderGoes && len(promoted) == 0:
		return Step{} // it stays until a voter can take over
	case leaderGoes:
		// Promote one successor, in exchange for a leaving voter if there is one.
		return exchange(g, promoted[:1], leaving[:min(1, len(leaving))])
	}
	step := exchange(g, promoted, leaving)
	step.Remove = append(step.Remove, superfluous(*g)...)
	return step
}

// report returns the step that brings the record up to date.
func report(g *Group) Step {
	// The metadata ignores a second report at the same index, which may be a late duplicate.
	// Removing a replica that the group never had changes only the index.
	if i := slices.IndexFunc(g.Record, g.hasLeft); i >= 0 && g.Settled && g.RecordedAt > 0 && g.Applied == g.RecordedAt {
		return Step{Remove: []uint64{g.Record[i].ID}}
	}
	return Step{Report: g.Settled}
}

// exchange returns the step that promotes some learners and takes the vote from some voters.
// It is empty unless a majority of the resulting voters has caught up: a group that enters a
// configuration without a quorum can neither serve nor leave it.
func exchange(g *Group, promoted, leaving []uint64) Step {
	step := Step{AddVoters: promoted}
	voters := len(promoted)
	caughtUp := len(promoted)
	for _, id := range g.Voters {
		switch {
		case !slices.Contains(leaving, id):
			voters++
			if id == g.Leader || slices.Contains(g.CaughtUp, id) {
				caughtUp++
			}
		case slices.Contains(g.WantLearners, id):
			step.Demote = append(step.Demote, id)
		default:
			step.Remove = append(step.Remove, id)
		}
	}
	if caughtUp <= voters/2 {
		return Step{}
	}
	return step
}

// differs reports whether the metadata's record disagrees with the configuration.
func differs(g *Group) bool {
	return slices.ContainsFunc(g.Record, func(r Replica) bool {
		return r.Voter != slices.Contains(g.Voters, r.ID) || g.hasLeft(r)
	})
}

// hasLeft reports whether a leaving replica is absent from the configuration.
func (g *Group) hasLeft(r Replica) bool {
	return r.Leaving && !slices.Contains(g.Voters, r.ID) && !slices.Contains(g.Learners, r.ID)
}

// superfluous returns the learners that are not in the desired configuration.
func superfluous(g Group) []uint64 {
	var out []uint64
	for _, id := range g.Learners {
		if !slices.Contains(g.WantVoters, id) && !slices.Contains(g.WantLearners, id) {
			out = append(out, id)
		}
	}
	return out
}
