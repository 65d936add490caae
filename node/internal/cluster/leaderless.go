package cluster

import (
	"fmt"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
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

const quorumHint = "`tidal status` shows the nodes that are down: start them"

// missingQuorum explains that too few of a group's voters are up, as far as this node can tell, or returns "".
func (ps *Peers) missingQuorum(group string, voters []string) string {
	var down []string
	for _, node := range voters {
		if node != ps.o.Node && !ps.running(node) {
			down = append(down, node)
		}
	}
	up := len(voters) - len(down)
	quorum := len(voters)/2 + 1
	if len(down) == 0 || up >= quorum {
		return ""
	}
	return fmt.Sprintf("no quorum: %s needs %d of its %d voters, and node %s reaches %d (not %s)",
		group, quorum, len(voters), ps.o.Node, up, strings.Join(down, ", "))
}

// Explain puts a missing quorum in front of the error of a request that found no owner. It keeps the code.
func (ps *Peers) Explain(table string, err error) error {
	switch api.CodeOf(err) {
	case api.CodeNoOwner, api.CodeOwnerUnreachable, api.CodeStaleOwner, api.CodeOutcomeUnknown:
	default:
		return err
	}
	t, exists := ps.View().TableNamed(table)
	if !exists {
		return err
	}
	why := ps.missingQuorum("table "+table, meta.Voters(t))
	if why == "" {
		return err
	}
	explained := *api.AsError(err)
	explained.Message = why + ": " + explained.Message
	if explained.Hint == "" {
		explained.Hint = quorumHint
	}
	return &explained
}

// unanswered returns the error of a request that the metadata leader did not answer in time.
func (md *Metadata) unanswered(what string, last error) *api.Error {
	e := &api.Error{Code: api.CodeNotReady, Message: what + ": " + apierr.Message(last), Hint: "see whether a quorum of the nodes is up: tidal status"}
	if why := md.peers.missingQuorum("the metadata", md.View().MetaVoters()); why != "" {
		e.Message = why + ": " + e.Message
		e.Hint = quorumHint
	}
	return e
}
