package cluster

import (
	"fmt"
	"time"

	"tidal/node/internal/format/wire"
)

const (
	leaderlessGrace = 5 * time.Second    // time that a node stays ready without the metadata leader that others follow
	reportTTL       = 2 * maxRosterRetry // validity of a member's report of a leader
)

// leaderless tracks a period in which this node follows no metadata leader, and other members' reports of one.
type leaderless struct {
	since    time.Time // zero: this node follows the leader
	reporter string    // member that last reported a leader
	reported time.Time
}

// setLeaderless records whether this node is without a metadata leader.
func (md *Metadata) setLeaderless(without bool) {
	md.mu.Lock()
	defer md.mu.Unlock()
	switch {
	case !without:
		md.mu.leaderless = leaderless{}
	case md.mu.leaderless.since.IsZero():
		md.mu.leaderless.since = time.Now()
	}
}

// mayBeStale reports whether this node may have missed changes of the metadata. Its own
// member list is then no reason to refuse a node: that node may be the leader, from which
// the changes would come.
func (md *Metadata) mayBeStale() bool {
	md.mu.Lock()
	defer md.mu.Unlock()
	return !md.mu.meta.CaughtUp() || !md.mu.leaderless.since.IsZero()
}

// noteReport records the leader information in a member's roster.
func (md *Metadata) noteReport(from string, r *wire.Roster) {
	if r.Term == 0 {
		return
	}
	md.mu.Lock()
	defer md.mu.Unlock()
	l := &md.mu.leaderless
	l.reporter = from
	l.reported = time.Now()
}

// reason returns a readiness failure if this node has lost contact with a leader that others follow, or "".
func (l *leaderless) reason(now time.Time) string {
	if l.since.IsZero() || now.Sub(l.since) < leaderlessGrace || now.Sub(l.reported) > reportTTL {
		return ""
	}
	return fmt.Sprintf("no contact with the metadata leader for %d s, though node %s knows one: changes of tables and members do not arrive here",
		int(now.Sub(l.since).Seconds()), l.reporter)
}
