package quorum

import "time"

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
