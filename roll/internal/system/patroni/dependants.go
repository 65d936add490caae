package patroni

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/plural"
	"tidal/node/kit/sleep"
	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file decides whether the consumers of the leader's log and its archive are ready for its stop.

const (
	// reportTime is the time that a dependant gets beyond catch_up_limit. By default, pg_recvlogical, psycopg2 and the
	// driver for Java report their position only every ten seconds.
	reportTime = 11 * time.Second
	// dependantInterval is the pause between two looks at the dependants. Each look is a new login.
	dependantInterval = 300 * time.Millisecond
)

// dependants is one look at the consumers and the archiver of the leader.
type dependants struct {
	// Position is the end of the log that the leader can send.
	Position  uint64     `json:"position"`
	Consumers []consumer `json:"consumers"`
	// Archives is set if the leader is meant to archive its log. A standby leader does so only in the mode "always".
	Archives bool `json:"archives"`
	// ArchiverResult is the answer to archiverQuery.
	ArchiverResult setting `json:"archiver"`
}

// consumer is a client that streams from a slot. It may be a member.
type consumer struct {
	Slot      string `json:"slot"`
	Name      string `json:"name"`
	Process   int    `json:"pid"`
	IsLogical bool   `json:"logical"`
	// Sent is 0 unless tidal's user has pg_read_all_stats.
	Sent      uint64 `json:"sent"`
	Confirmed uint64 `json:"confirmed"`
}

func (c consumer) hasConfirmed(position uint64) bool {
	return c.Confirmed >= position || (c.Confirmed >= c.Sent && lacksOnlyUnfinishedRecord(c.Confirmed, position))
}

func (c consumer) String() string {
	if c.Name == "" {
		return fmt.Sprintf("the consumer of the slot %s (walsender %d)", c.Slot, c.Process)
	}
	return fmt.Sprintf("the consumer %q of the slot %s (walsender %d)", c.Name, c.Slot, c.Process)
}

// dependantsQuery selects the dependants. Any user may run it. It leaves out a slot that has no position yet, or from
// which a subscriber still copies a table, because those stream nothing. A slot stores only some of the positions that its
// consumer reports, so the walsender may know a later one.
const dependantsQuery = `select json_build_object(
	'position', case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_flush_lsn() end - '0/0'::pg_lsn,
	'archives', current_setting('archive_mode') = 'always' or (current_setting('archive_mode') = 'on' and not pg_is_in_recovery()),
	'archiver', (` + archiverQuery + `),
	'consumers', array(select json_build_object('slot', slot_name, 'name', application_name, 'pid', pid,
			'logical', slot_type = 'logical', 'sent', sent_lsn - '0/0'::pg_lsn,
			'confirmed', greatest(confirmed_flush_lsn, coalesce(flush_lsn, write_lsn)) - '0/0'::pg_lsn)
		from pg_replication_slots join pg_stat_replication on pid = active_pid
		where state is distinct from 'startup' and (slot_type = 'physical' or confirmed_flush_lsn is not null) order by slot_name))`

// archiveBacklog describes the files of the log that wait for the archiver.
type archiveBacklog struct {
	Files            int     `json:"files"`
	OldestAgeSeconds float64 `json:"oldest_age_seconds"`
}

func (b archiveBacklog) age() time.Duration {
	return time.Duration(b.OldestAgeSeconds * float64(time.Second))
}

const backlogQuery = `select json_build_object('files', count(*), 'oldest_age_seconds', extract(epoch from now() - min(modification)))
	from pg_ls_archive_statusdir() where name like '%.ready'`

// awaitConsumers gives the logical consumers time to confirm the log that the leader had at the first look. A consumer
// whose publication is idle does so too, in its answer to a keep-alive. The result has that first position.
func (c *cluster) awaitConsumers(ctx context.Context, leader *node) system.Reading[dependants] {
	began := time.Now()
	look := selectValue[dependants](ctx, c.queries, leader.server, dependantsQuery)
	target := look.Value.Position

	for look.Err == nil && look.Value.deservesMoreTime(time.Since(began), c.catchUpLimit(), c.reportTime) && sleep.For(ctx, dependantInterval) {
		look = selectValue[dependants](ctx, c.queries, leader.server, dependantsQuery)
		look.Value.Position = target
	}
	return look
}

// deservesMoreTime reports whether some consumers are behind, and all of those may still catch up in time. One that has
// been sent everything may only be late with its report.
func (d *dependants) deservesMoreTime(waited, catchUpLimit, timeForReport time.Duration) bool {
	behind := d.unconfirmedConsumers()
	stillReceives := slices.ContainsFunc(behind, func(c consumer) bool {
		return c.Sent != 0 && c.Sent < d.Position && !lacksOnlyUnfinishedRecord(c.Sent, d.Position)
	})

	if stillReceives {
		return waited < catchUpLimit
	}
	return len(behind) > 0 && waited < catchUpLimit+timeForReport
}

func (d *dependants) logicalConsumers() []consumer {
	return slices.DeleteFunc(slices.Clone(d.Consumers), func(c consumer) bool { return !c.IsLogical })
}

func (d *dependants) unconfirmedConsumers() []consumer {
	return slices.DeleteFunc(d.logicalConsumers(), func(c consumer) bool { return c.hasConfirmed(d.Position) })
}

// awaitArchiver gives the archiver time for the files that wait at the first look. A busy archiver always has some, so
// the result counts only while one of those is left.
func (c *cluster) awaitArchiver(ctx context.Context, leader *node) system.Reading[archiveBacklog] {
	limit := c.catchUpLimit() + c.reportTime
	began := time.Now()

	for {
		waited := time.Since(began)
		look := selectValue[archiveBacklog](ctx, c.queries, leader.server, backlogQuery)
		if look.Err != nil {
			return look
		}
		if look.Value.Files == 0 || look.Value.age() < waited {
			return system.Reading[archiveBacklog]{}
		}
		if look.Value.age() >= limit || !sleep.For(ctx, dependantInterval) {
			return look
		}
	}
}

// consumerObstacles names the logical consumers for which the leader's shutdown would wait. Patroni keeps the leader lock
// meanwhile, so nobody could write.
func (s *snapshot) consumerObstacles() []obstacle {
	look := &s.dependants.Value

	var obstacles []obstacle
	for _, behind := range look.unconfirmedConsumers() {
		obstacles = append(obstacles, obstacle{
			topic: topicConsumers,
			reason: fmt.Sprintf("the shutdown would wait for %s, which has not confirmed %d bytes and does not catch up in time",
				behind, look.Position-behind.Confirmed),
			remedy: "no client could write meanwhile. Let the consumer catch up, or stop it for the roll, for example with " +
				"`ALTER SUBSCRIPTION … DISABLE`; its slot keeps the changes. If it only confirms seldom, raise the value catch_up_limit",
		})
	}
	return obstacles
}

// archiveObstacles is for a switchover. The former leader archives nothing as a replica, so its backlog would be missing
// from the archive for good.
func (s *snapshot) archiveObstacles() []obstacle {
	const remedy = "a switchover would leave a hole in the archive, which no restore gets past. The leader's log of PostgreSQL " +
		"and its pg_stat_archiver show the cause; after a failure, PostgreSQL tries again within a minute"

	fails := s.dependants.Value.Archives && s.dependants.Value.ArchiverResult.json == archiverFails
	backlog := s.backlog.Value

	var reason string
	switch {
	case backlog.Files > 0 && fails:
		reason = "its archiving fails, and the archive lacks " + plural.Count(backlog.Files, "file") + " of its log"
	case backlog.Files > 0:
		reason = "its archiving does not catch up in time, and the archive lacks " + plural.Count(backlog.Files, "file") + " of its log"
	case fails && s.backlog.Err != nil:
		reason = "its archiving fails"
	default:
		return nil
	}
	return []obstacle{{topic: topicArchive, reason: reason, remedy: remedy}}
}

// checkDependants lets the leader stop only if its consumers and its archive have caught up.
func (s *snapshot) checkDependants(q *system.Question) error {
	if s.dependants.Err != nil {
		return system.Unknownf("tidal cannot query the consumers of the leader: %v", s.dependants.Err)
	}
	if s.backlog.Err != nil && !isDenied(s.backlog.Err) {
		return system.Unknownf("tidal cannot query the archiver of the leader: %v", s.backlog.Err)
	}

	// A consumer that is behind is no fault of this cluster. So `tidal status` shows it as an outage, which raises no alarm.
	obstacles := s.archiveObstacles()
	if q.LogsIn {
		obstacles = append(obstacles, s.consumerObstacles()...)
	}

	if found := s.firstUnaccepted(obstacles); found != nil {
		return system.Refuse(found.reason, found.hint())
	}
	return nil
}

// slowPhysicalConsumers returns a warning for each receiver of the log, such as pg_receivewal or Barman, that is far
// behind. The shutdown waits for it too, but only after Patroni has passed the leader lock on. These programs report
// their position seldom, so only what they have been sent counts.
func (s *snapshot) slowPhysicalConsumers() []string {
	look := &s.dependants.Value

	var warnings []string
	for _, receiver := range look.Consumers {
		isForeign := !receiver.IsLogical && s.list.named(receiver.Name) == nil
		if isForeign && receiver.Sent != 0 && receiver.Sent+s.database.Value.SegmentBytes < look.Position {
			warnings = append(warnings, receiver.String()+" is behind, and the leader's restart would wait for it")
		}
	}
	return warnings
}

// adviceForHangingStop tells how to end a shutdown that waits for logical consumers. PostgreSQL takes no new session by
// then, so pg_terminate_backend cannot do that.
func adviceForHangingStop(consumers []consumer) string {
	var names []string
	for _, connected := range consumers {
		names = append(names, connected.String())
	}

	suspects := "a logical consumer"
	if len(names) > 0 {
		suspects = strings.Join(names, " or ")
	}
	return "if the shutdown hangs, it may wait for " + suspects + ": stop that consumer, or end its walsender on the node with `kill`, " +
		"which loses nothing"
}

// Only the leader archives, and a switchover gives that task to another member. So each node's facts have the state of
// the archiver of whichever member leads.

// These are the answers to archiverQuery. An archiver that has tried nothing gives neither.
const (
	archiverSucceeds = `"succeeds"`
	archiverFails    = `"fails"`
)

// archiverQuery selects the result of the archiver's newest attempt. Any user may run it. The statistics outlast a
// restart, so it ignores the failure of an earlier process.
const archiverQuery = `select to_json(case
	when last_archived_time > coalesce(last_failed_time, '-infinity') then 'succeeds'
	when last_failed_time > pg_postmaster_start_time() then 'fails'
	else 'unknown' end) from pg_stat_archiver`

func (c *cluster) addArchiver(ctx context.Context, set *facts.Set, s *snapshot) {
	const name = "a working archive of the log (the leader's newest attempt has failed, as its pg_stat_archiver shows)"
	set.AddIf(c.archiverOfLeader(ctx, s) == archiverSucceeds, kindArchiver, name)
}

// archiverOfLeader returns the leader's answer to archiverQuery, or "" if it gives none.
func (c *cluster) archiverOfLeader(ctx context.Context, s *snapshot) string {
	leader := s.leader()
	if leader == nil || !leader.isRunning() {
		return ""
	}

	answer, err := c.queries.row(ctx, leader.server, archiverQuery)
	if err != nil {
		return "" // The checks before each stop report a leader that cannot be queried.
	}
	return string(answer)
}
