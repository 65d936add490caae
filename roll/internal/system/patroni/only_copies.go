package patroni

import (
	"context"
	"fmt"
	"regexp"
	"sync"

	"tidal/node/kit/plural"
	"tidal/roll/internal/system"
)

// This file finds what only one member has, and what its stop would erase.

// divergence returns why a replica has writes that the leader lacks, or "". PostgreSQL lets a replica stream only if its
// history is a part of its source's. The history of the leader is needed only for a replica on an earlier timeline.
func (s *snapshot) divergence(replica *node) string {
	if !s.mayHaveDiverged(replica) {
		return ""
	}

	own, leader := &replica.status.Value, &s.leader().status.Value
	end, hasEnded := timelineEnds(s.history.Value)[own.Timeline]
	switch {
	case own.Timeline > leader.Timeline:
		return fmt.Sprintf("it is on timeline %d, and the leader only on %d", own.Timeline, leader.Timeline)
	case own.Timeline < leader.Timeline && hasEnded && own.Log.Replayed > end:
		return fmt.Sprintf("it has %d bytes of timeline %d beyond the point where the leader has left it", own.Log.Replayed-end, own.Timeline)
	}
	return ""
}

func (s *snapshot) mayHaveDiverged(replica *node) bool {
	leader := s.leader()
	if leader == nil || !leader.isRunning() || replica.entry == nil || !replica.isRunning() || s.streams(replica) {
		return false
	}

	// Patroni reports no timeline if it cannot find it out.
	timeline, timelineOfLeader := replica.status.Value.Timeline, leader.status.Value.Timeline
	return timeline != 0 && timelineOfLeader != 0 && timeline != timelineOfLeader
}

const divergenceRemedy = "save what you need of its writes, for example with pg_dump, and then rebuild it with `patronictl reinit`"

// checkCopiesAgree lets no healthy node stop while another one has a history of its own.
func (s *snapshot) checkCopiesAgree(q *system.Question) error {
	if s.history.Err != nil {
		return system.Unknownf("the leader does not show its timelines: %v", s.history.Err)
	}
	if !s.stopsHealthyNode(q) {
		return nil
	}

	for _, replica := range s.replicas() {
		if why := s.divergence(replica); why != "" && !q.Stops(replica.id) && !q.Excuses(replica.id) {
			return system.Refuse(replica.name()+" has diverged from the leader: "+why, divergenceRemedy)
		}
	}
	return nil
}

// lossesOfDivergedReplicas is needed because Patroni rewinds or rebuilds such a replica when it starts.
func (s *snapshot) lossesOfDivergedReplicas(q *system.Question) []system.Harm {
	var losses []system.Harm
	for _, replica := range s.replicas() {
		if why := s.divergence(replica); why != "" && q.Stops(replica.id) {
			losses = append(losses, system.Harm{
				Subject: "the writes that only " + replica.id + " has",
				Detail:  "may be erased at its start: " + why,
				Remedy:  divergenceRemedy,
			})
		}
	}
	return losses
}

// addUnknownWritesOfSilentNodes is for a former leader that has crashed. Nobody can ask it what it has, and Patroni rewinds
// it at its start.
func (s *snapshot) addUnknownWritesOfSilentNodes(effects *system.Effects, q *system.Question) {
	for _, n := range s.nodes {
		if q.Stops(n.id) && !n.isRunning() {
			effects.Unchecked = append(effects.Unchecked, system.Unchecked{
				Question: "whether a member that is down has writes which the leader lacks",
				Why:      fmt.Errorf("its start may rewind them, so copy the data directory of %s first if it was the leader", n.id),
			})
		}
	}
}

// unloggedTables holds the answer of one database.
type unloggedTables struct {
	database string
	names    system.Reading[[]string]
}

// disposableNames returns system.Harm.Names.
func (u *unloggedTables) disposableNames() []string {
	var names []string
	for _, table := range u.names.Value {
		names = append(names, u.database+"/"+table)
	}
	return names
}

// unloggedTablesQuery selects the unlogged tables that have pages. Any user may run it.
const unloggedTablesQuery = `select to_json(array(select oid::regclass::text from pg_class
	where case when relpersistence = 'u' and relkind = 'r' then pg_relation_size(oid) > 0 end order by 1))`

// readUnloggedTables logs in to each database of the leader for a roll. `tidal status` and `tidal top` ask often, so they
// look only into the database of the recipe.
func (c *cluster) readUnloggedTables(ctx context.Context, leader *node, q *system.Question) []unloggedTables {
	const concurrentLogins = 4

	databases := []string{leader.server.database}
	if q.LogsIn {
		databases = leader.equipment.basics.Value.ConnectableDatabases
	}

	answers := make([]unloggedTables, len(databases))
	logins := make(chan struct{}, concurrentLogins)
	var asking sync.WaitGroup
	for i, database := range databases {
		logins <- struct{}{}
		asking.Go(func() {
			defer func() { <-logins }()

			server := leader.server
			server.database = database
			answers[i] = unloggedTables{database: database, names: selectValue[[]string](ctx, c.queries, server, unloggedTablesQuery)}
		})
	}
	asking.Wait()
	return answers
}

// checkUnloggedTablesAreKnown demands an answer only from the database of the recipe. Any other may have been dropped
// meanwhile, or may not admit tidal's user.
func (s *snapshot) checkUnloggedTablesAreKnown(*system.Question) error {
	for _, answer := range s.unlogged {
		if answer.names.Err != nil && answer.database == s.leader().server.database {
			return system.Unknownf("tidal cannot list the unlogged tables of the leader: %v", answer.names.Err)
		}
	}
	return nil
}

// addLossesOfSwitchover names what the leader has, and what PostgreSQL does not replicate.
func (s *snapshot) addLossesOfSwitchover(effects *system.Effects, successor *node) {
	for _, answer := range s.unlogged {
		if err := answer.names.Err; err != nil {
			why := fmt.Errorf("that needs a login to the database %s: %w", answer.database, err)
			effects.Unchecked = append(effects.Unchecked, system.Unchecked{Question: "whether the switchover empties unlogged tables", Why: why})
		}
		if names := answer.names.Value; len(names) > 0 {
			effects.Losses = append(effects.Losses, system.Harm{
				Subject: "the unlogged tables of the database " + answer.database,
				Detail:  fmt.Sprintf("would be emptied by the switchover (%s, such as %s)", plural.Count(len(names), "table"), names[0]),
				Remedy:  "keep their rows with `ALTER TABLE … SET LOGGED`, or truncate them",
				Names:   answer.disposableNames(),
			})
		}
	}

	for _, slot := range s.leader().equipment.basics.Value.LogicalSlots {
		isCopied := successor.equipment.faultOfSlot(slot) == ""
		if !slot.IsInvalid && !s.isMeantToFailOver(slot) && !isCopied && !isSlotOfTableCopy(slot.Name) {
			effects.Losses = append(effects.Losses, system.Harm{
				Subject: "the logical slot " + slot.Name,
				Detail:  "would be lost with the changes that it has not delivered, because it is not among Patroni's permanent slots",
				Remedy:  "add it to the section slots with `patronictl edit-config`, or drop it",
			})
		}
	}
}

// isSlotOfTableCopy recognises the slot with which a subscriber copies one table. If that is gone, it copies the table again.
func isSlotOfTableCopy(name string) bool {
	return regexp.MustCompile(`^pg_\d+_sync_\d+_\d+$`).MatchString(name)
}
