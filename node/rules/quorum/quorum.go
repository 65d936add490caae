package quorum

import (
	"slices"
	"time"
)

// Nodes has an entry for each node whose votes count. A node that is down has none. The entry
// lists the peers that the node cannot reach.
type Nodes map[string][]string

// Group is the metadata or a table.
type Group struct {
	Voters []string
	// Unusable are the voters that cannot acknowledge a write of this group although their nodes
	// run, for example because the replica is behind.
	Unusable []string
}

// Majority returns the number of voters that a write needs.
func (g Group) Majority() int { return len(g.Voters)/2 + 1 }

// Link is one direction between two nodes. Each node dials its own connections, so a firewall can
// break one direction and leave the other.
type Link struct{ From, To string }

// String describes the link as broken.
func (l Link) String() string { return "node " + l.From + " cannot reach " + l.To }

// Verdict is the state of a group after a stop.
type Verdict struct {
	Needed    int      // the size of a majority
	Remaining []string // the voters that still count
	Broken    []Link   // the broken links between those voters
}

// HasMajority reports whether enough voters remain, whatever their links.
func (v Verdict) HasMajority() bool { return len(v.Remaining) >= v.Needed }

// Safe reports whether a majority remains, and all remaining voters reach each other.
//
// Raft itself needs less: one voter that reaches a majority. But the present leader may not be that
// voter, and requests would fail until an election has found it.
func (v Verdict) Safe() bool { return v.HasMajority() && len(v.Broken) == 0 }

// AfterStop returns the state of a group without the stopping nodes. Their own links do not matter,
// so a node at one end of a broken link may be restarted to mend it.
func (nodes Nodes) AfterStop(group Group, stopping ...string) Verdict {
	verdict := Verdict{Needed: group.Majority()}
	for _, voter := range group.Voters {
		_, counts := nodes[voter]
		excluded := slices.Contains(stopping, voter) || slices.Contains(group.Unusable, voter)
		// While a disk is replaced, a node has two voters, and the one on the old disk is lost.
		repeated := slices.Contains(verdict.Remaining, voter)
		if counts && !excluded && !repeated {
			verdict.Remaining = append(verdict.Remaining, voter)
		}
	}
	for _, from := range verdict.Remaining {
		for _, to := range nodes[from] {
			if slices.Contains(verdict.Remaining, to) {
				verdict.Broken = append(verdict.Broken, Link{From: from, To: to})
			}
		}
	}
	return verdict
}

// After a broken link, the links must pass this many probes in a row, for at least this long.
const (
	probationPasses = 5
	probationTime   = 3 * time.Second
)

// ProbationNote explains why a stop waits although the last probes have passed.
const ProbationNote = "a link between the remaining voters was broken a moment ago, and must work for some seconds first"

// Probation keeps one lucky probe from approving a stop. A link that loses a third of its packets
// passes a probe now and then, so a caller that asks until it hears yes would always get a yes in the
// end. The zero value has seen no broken link.
type Probation struct {
	passesDue int
	until     time.Time
}

// Observe takes the result of a round of probes. It reports whether the links must still prove
// themselves, which is also the case while one is broken.
func (p *Probation) Observe(aLinkIsBroken bool, now time.Time) (isOnProbation bool) {
	if aLinkIsBroken {
		p.passesDue = probationPasses
		p.until = now.Add(probationTime)
		return true
	}
	p.passesDue = max(p.passesDue-1, 0)
	return p.passesDue > 0 || now.Before(p.until)
}
