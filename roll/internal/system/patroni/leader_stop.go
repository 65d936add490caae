package patroni

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidal/roll/internal/system"
)

// This file gathers what only the stop of the leader depends on, and the effects of that stop.

// observeFor asks everything that the answer to a question depends on. The dependants of the leader may take many seconds,
// so the members are asked again after them.
func (c *cluster) observeFor(ctx context.Context, q *system.Question) *snapshot {
	s := c.observe(ctx, q.Nodes)
	if q.IsLastLook || s.checkRules(q) != nil {
		return s
	}

	if leader := s.leader(); leader != nil && q.Stops(leader.id) {
		s = c.observeDependants(ctx, s, q)
	}
	if s.switchesOver(q) && s.checkRules(q) == nil {
		c.observeEquipment(ctx, s, q)
		s.unlogged = c.readUnloggedTables(ctx, s.leader(), q)
	}
	if q.LogsIn {
		c.observeBackups(ctx, s, q)
	}
	return s
}

func (c *cluster) observeDependants(ctx context.Context, s *snapshot, q *system.Question) *snapshot {
	began := time.Now()
	leader := s.leader()

	s.dependants = c.awaitConsumers(ctx, leader)
	if s.dependants.Value.Archives && s.switchesOver(q) {
		s.backlog = c.awaitArchiver(ctx, leader)
	}
	c.consumersOfLeaders.Store(leader.id, s.dependants.Value.logicalConsumers())

	if time.Since(began) < time.Second {
		return s
	}
	recent := c.observe(ctx, q.Nodes)
	if recent.list.leaderName() == s.list.leaderName() {
		recent.dependants, recent.backlog = s.dependants, s.backlog
	} else {
		recent.dependants.Err = errors.New("another member leads now")
	}
	return recent
}

// lastConsumersOf returns the logical consumers that a node had when this process last asked about its stop.
func (c *cluster) lastConsumersOf(id string) (consumers []consumer, areKnown bool) {
	stored, _ := c.consumersOfLeaders.Load(id)
	consumers, areKnown = stored.([]consumer)
	return consumers, areKnown
}

// switchesOver reports whether the stop needs a switchover.
func (s *snapshot) switchesOver(q *system.Question) bool {
	leader := s.leader()
	return leader != nil && q.Stops(leader.id) && !s.restartsLeaderInPlace(q)
}

// backupsQuery selects the programs that hold a backup open. Such a session has called pg_backup_start, and idles while
// files are copied. Only a user with pg_read_all_stats sees its last statement, and both programs make further ones, so
// the names of pgBackRest and Barman count too. The short session of a `barman check` looks the same.
const backupsQuery = `select to_json(array(select distinct application_name from pg_stat_activity
	where pid <> pg_backend_pid() and application_name <> 'tidal' and pid not in (select pid from pg_stat_replication)
		and (application_name ~* '^(pgbackrest .backup|barman)' or query ~* 'pg_(backup_start|start_backup)\s*[(]')))`

func (c *cluster) observeBackups(ctx context.Context, s *snapshot, q *system.Question) {
	var asking sync.WaitGroup
	for _, n := range s.nodes {
		if q.Stops(n.id) && n.isRunning() {
			asking.Go(func() { n.backups = selectValue[[]string](ctx, c.queries, n.server, backupsQuery) })
		}
	}
	asking.Wait()
}

// addEffectsOfLeaderStop is for a stop that the rules permit.
func (s *snapshot) addEffectsOfLeaderStop(effects *system.Effects, q *system.Question) {
	effects.Warnings = append(effects.Warnings, s.slowPhysicalConsumers()...)
	if s.backlog.Err != nil {
		why := withRight(s.backlog.Err, rightToListFiles)
		effects.Unchecked = append(effects.Unchecked, system.Unchecked{Question: "whether the archive has a backlog", Why: why})
	}

	obstacles := slices.Concat(s.archiveObstacles(), s.consumerObstacles())
	if s.switchesOver(q) && !q.IsLastLook {
		successor := s.successor(q, nil)
		effects.Successor = successor.id
		result := s.compareWithLeader(successor)
		effects.Unchecked = append(effects.Unchecked, result.unchecked...)
		s.addLossesOfSwitchover(effects, successor)

		for _, difference := range result.obstacles {
			difference.reason = successor.name() + " takes over although " + difference.reason
			obstacles = append(obstacles, difference)
		}
	}

	for _, found := range obstacles {
		if s.accepts(found) {
			effects.Warnings = append(effects.Warnings, "you have accepted that "+found.reason)
		} else {
			effects.Outages = append(effects.Outages, system.Harm{Subject: "writes", Detail: "would fail, because " + found.reason, Remedy: found.remedy})
		}
	}
}

// longTransaction is the age from which a plan names a transaction that the switchover would end.
const longTransaction = time.Minute

// addWarnings names what a permitted stop would disturb.
func (s *snapshot) addWarnings(effects *system.Effects, q *system.Question) {
	for _, n := range s.nodes {
		for _, program := range n.backups.Value {
			effects.Warnings = append(effects.Warnings, fmt.Sprintf("the stop of %s would cut off a base backup by %q", n.id, program))
		}
		if n.backups.Err != nil {
			effects.Unchecked = append(effects.Unchecked, system.Unchecked{Question: "whether a backup runs", Why: n.backups.Err})
		}

		for _, to := range n.status.Value.Senders {
			if q.Stops(n.id) && to.State == "backup" {
				effects.Warnings = append(effects.Warnings, "the stop of "+n.id+" would cut off a base backup")
			}
		}
	}

	if s.switchesOver(q) {
		effects.Warnings = append(effects.Warnings, s.switchoverWarnings()...)
	}
}

func (s *snapshot) switchoverWarnings() []string {
	var warnings []string
	if at := s.list.ScheduledSwitchover.At; at != "" {
		warnings = append(warnings, "the switchover deletes the one that is scheduled for "+at)
	}

	age := time.Duration(s.database.Value.OldestTransactionSeconds) * time.Second
	if age >= longTransaction {
		warnings = append(warnings, fmt.Sprintf("the switchover would roll back a transaction that has run for %s", age.Round(time.Minute)))
	}
	return warnings
}
