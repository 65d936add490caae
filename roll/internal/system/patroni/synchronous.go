package patroni

import (
	"fmt"
	"slices"

	"tidal/roll/internal/system"
)

// This file decides whether commits would find the synchronous standbys that they wait for.

// hangingCommits returns an outage if commits would hang during a stop.
func (s *snapshot) hangingCommits(q *system.Question) []system.Harm {
	leader := s.leader()
	if leader == nil {
		return nil
	}
	if s.commitsHang() && !q.IsRoutine() {
		return nil // No stop can make this worse, and a restart may bring a standby back.
	}

	var successor *node
	if q.Stops(leader.id) {
		successor = s.successor(q, nil)
	}
	needed := s.standbysNeeded()
	remaining := s.standbysRemaining(q, successor)
	if q.IsSwitchover() && successor != nil && s.config.Value.isSynchronous() && !leader.entry.Tags.forbidSync() {
		remaining++ // The former leader is back within the switchover.
	}
	if remaining >= needed {
		return nil
	}

	cause := "synchronous_standby_names"
	if s.config.Value.isSynchronous() {
		cause = "synchronous_mode_strict"
	}
	return []system.Harm{{
		Subject: "commits",
		Detail:  fmt.Sprintf("would hang: %s needs %d of the standbys, and %d would remain", cause, needed, remaining),
		Remedy:  "add a standby first",
	}}
}

// commitsHang reports whether the primary lacks synchronous standbys already. While Patroni manages them,
// that lasts only if no member could step in.
func (s *snapshot) commitsHang() bool {
	return s.standbysRemaining(&system.Question{}, nil) < s.standbysNeeded() && s.confirmingStandbys() < s.standbysNeeded()
}

func (s *snapshot) confirmingStandbys() int {
	count := 0
	for _, to := range s.leader().status.Value.Senders {
		if to.confirmsCommits() {
			count++
		}
	}
	return count
}

// standbysNeeded returns the number of standbys below which commits hang. In synchronous mode, Patroni
// lowers PostgreSQL's own number when standbys leave: down to one in strict mode, and otherwise to none.
func (s *snapshot) standbysNeeded() int {
	switch config := &s.config.Value; {
	case s.leader().entry.leadsStandbyCluster():
		return 0
	case config.isStrict():
		return 1
	case config.isSynchronous():
		return 0
	}
	return s.database.Value.standbysPerCommit()
}

// standbysRemaining counts the standbys that could confirm commits after the stop. successor is the
// replica that would become the primary, or nil.
func (s *snapshot) standbysRemaining(q *system.Question, successor *node) int {
	names := map[string]bool{}
	for _, to := range s.leader().status.Value.Senders {
		if to.isStreaming() && s.couldConfirmCommits(to, q, successor) {
			names[to.Name] = true
		}
	}
	return len(names)
}

func (s *snapshot) couldConfirmCommits(to sender, q *system.Question, successor *node) bool {
	patroniChooses := s.config.Value.isSynchronous()
	isNamedBySetting := to.SyncState != "async"

	standby := s.nodeOf(to.Name)
	if standby == nil {
		// This is a foreign receiver such as Barman, which does not follow a switchover by itself. It may
		// also be the PostgreSQL of a node whose Patroni has died.
		isStoppingNode := slices.ContainsFunc(s.nodes, func(n *node) bool { return q.Stops(n.id) && n.memberName == to.Name })
		return !patroniChooses && isNamedBySetting && successor == nil && !isStoppingNode
	}

	staysAStandby := standby != successor && !q.Stops(standby.id)
	keepsUp := standby.isRunning() && standby.hasCaughtUp(s.leader().status.Value.position())
	if !staysAStandby || !keepsUp {
		return false
	}
	if patroniChooses {
		return !standby.entry.Tags.forbidSync()
	}
	return isNamedBySetting
}
