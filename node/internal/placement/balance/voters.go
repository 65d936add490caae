package balance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/defects"
)

// exchangeAfter is the time without a lease after which a metadata voter is exchanged. It is
// shorter than the repair delay because no data is copied: every member has the metadata.
const exchangeAfter = time.Minute

// zoneVoters is the number of voters that survive the loss of any of three zones, whatever their sizes.
const zoneVoters = 3

func (in *Input) deadVoter(m wire.Member) bool {
	if in.View.OpenRoll() != nil { // the machine may be rebooting
		return in.downFor(m.Node, in.RepairAfter())
	}
	return in.downFor(m.Node, min(exchangeAfter, in.RepairAfter()))
}

// voters returns the members that should vote on the metadata, sorted, and the cause if a
// necessary change is impossible.
func (in *Input) voters(s scope) (nodes []string, blocked string) {
	v := in.View
	current := in.members(wire.Member.WillVote)
	urgent := slices.ContainsFunc(v.Members, func(m wire.Member) bool { return m.WillVote() && (m.Leaving || in.deadVoter(m)) })
	if !urgent && !s.optional {
		return current, ""
	}
	candidates := slices.DeleteFunc(slices.Clone(v.Members), func(m wire.Member) bool {
		// A promotion that waits for a dead node holds up all others.
		stuck := !m.Voter && !m.Disk.IsZero() && in.deadVoter(m)
		return m.Leaving || stuck || (!m.WillVote() && !in.usable(&m))
	})
	n := min(meta.VoterCount(len(candidates)), len(candidates))
	fewest := v.FewestVoters()
	if defects.On(in.Defect == DeadVoterDropped) {
		n = min(n, meta.VoterCount(len(v.Leases)))
		fewest = 0
	}
	nodes = in.elect(candidates, min(max(n, fewest), len(candidates)), s)
	if s.optional && len(nodes) > zoneVoters && in.dependOnZone(nodes) {
		// A node that is down must not lower the number of voters.
		mayShrink := fewest <= zoneVoters || (len(candidates) == len(v.Members) && len(v.Leases) == len(v.Members))
		if fewer := in.elect(candidates, zoneVoters, s); mayShrink && !in.dependOnZone(fewer) {
			nodes = fewer
			fewest = zoneVoters
		}
	}
	live := len(nodes) - len(slices.DeleteFunc(slices.Clone(nodes), v.Live))
	if len(nodes) < fewest || live <= len(nodes)/2 {
		return current, fmt.Sprintf("the metadata needs %d voters, and %d of the staying nodes can vote", max(n, fewest), live)
	}
	return nodes, ""
}

// dependOnZone reports whether the loss of one zone would leave the voters without a quorum.
func (in *Input) dependOnZone(voters []string) bool {
	inZone := map[string]int{}
	for _, node := range voters {
		m, _ := in.View.Member(node)
		inZone[m.Zone]++
		if m.Zone != "" && 2*inZone[m.Zone] >= len(voters) {
			return true
		}
	}
	return false
}

// elect picks n of the candidates. Voters keep their seats, unless optional changes are
// allowed and another member adds a zone.
func (in *Input) elect(candidates []wire.Member, n int, s scope) []string {
	inZone := map[string]int{}
	candidates = slices.Clone(candidates)
	var out []string
	for range n {
		best := slices.MinFunc(candidates, func(a, b wire.Member) int {
			return cmp.Or(
				first(!in.deadVoter(a), !in.deadVoter(b)),
				first(s.optional || a.WillVote(), s.optional || b.WillVote()),
				first(in.View.Live(a.Node), in.View.Live(b.Node)),
				cmp.Compare(inZone[a.Zone], inZone[b.Zone]),
				first(a.WillVote(), b.WillVote()),
				first(a.Voter, b.Voter),
				first(a.Node == in.Leader, b.Node == in.Leader),
			)
		})
		out = append(out, best.Node)
		inZone[best.Zone]++
		candidates = slices.DeleteFunc(candidates, func(m wire.Member) bool { return m.Node == best.Node })
	}
	slices.Sort(out)
	return out
}

// first orders true before false.
func first(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}
