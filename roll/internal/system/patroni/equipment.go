package patroni

import (
	"context"
	"fmt"
	"net/netip"
	"sync"

	"tidal/roll/internal/system"
)

// This file reads what a member offers to its clients besides the data. successor.go compares that between members.

// equipment holds the answers of the leader, or of a replica that could take over.
type equipment struct {
	basics     system.Reading[basicEquipment]
	libraries  system.Reading[[]string]
	hostRules  system.Reading[[]numberedHostRule]
	collations system.Reading[map[string]string]
	// slotsWithoutLog is read only from a replica that has logical slots, and only for a roll. It is normal for a while
	// after a replica was built, so it should raise no alarm.
	slotsWithoutLog system.Reading[[]string]
	// fullDisk describes a disk that has no room for a promotion. It is read only from a replica, and only for a roll.
	fullDisk system.Reading[string]
	// lackedUse describes something that the applications can do only on the leader. It is read like fullDisk.
	lackedUse string
	// usersWithMD5 have a password that scram-sha-256 cannot use. They are read only from the leader, and only for a roll.
	usersWithMD5 []string
	// restoreTrial is made only for a roll, and only on a replica that has a restore_command.
	restoreTrial system.Reading[restoreTrial]
	addresses    []netip.Addr
}

// basicEquipment is the part of the equipment that any user may read.
type basicEquipment struct {
	// Settings has the names of the facts of the kind kindSettings.
	Settings []string `json:"settings"`
	// PendingSettings are the settings that the next start will change.
	PendingSettings []string `json:"pending_settings"`
	// AlteredSettings come from ALTER SYSTEM. Only a user with pg_read_all_settings sees that.
	AlteredSettings      []string      `json:"altered_settings"`
	IsReadOnly           bool          `json:"read_only_by_default"`
	NamesStandbys        bool          `json:"names_standbys"`
	HasRestoreCommand    bool          `json:"has_restore_command"`
	SendsFeedback        bool          `json:"hot_standby_feedback"`
	LogicalSlots         []logicalSlot `json:"logical_slots"`
	ConnectableDatabases []string      `json:"databases"`
	// ArchiverDigest stands for archive_command and archive_library, which may hold a password. It is empty while
	// archive_mode is off.
	ArchiverDigest string `json:"archiver_digest"`
}

// logicalSlot is a logical slot that outlasts its session.
type logicalSlot struct {
	Name     string `json:"name"`
	Plugin   string `json:"plugin"`
	Database string `json:"database"`
	// Confirmed is the position from which the slot would send changes.
	Confirmed uint64 `json:"confirmed"`
	IsInvalid bool   `json:"invalid"`
	// FailsOver is set if PostgreSQL itself is meant to copy the slot to standbys, which it can since version 17.
	FailsOver bool `json:"failover"`
}

// basicEquipmentQuery selects a basicEquipment. It reads some columns from JSON, because older versions lack them.
const basicEquipmentQuery = `select json_build_object(
	'settings', (` + settingsQuery + `),
	'pending_settings', array(select name from pg_settings where pending_restart),
	'altered_settings', array(select name from pg_settings where sourcefile like '%postgresql.auto.conf'),
	'read_only_by_default', current_setting('default_transaction_read_only')::boolean,
	'names_standbys', current_setting('synchronous_standby_names') <> '',
	'has_restore_command', current_setting('restore_command') <> '',
	'hot_standby_feedback', current_setting('hot_standby_feedback')::boolean,
	'archiver_digest', case when current_setting('archive_mode') <> 'off' then
		sha256(convert_to(concat(current_setting('archive_command'), current_setting('archive_library', true)), 'UTF8')) end,
	'databases', array(select datname from pg_database where datallowconn and not datistemplate order by 1),
	'logical_slots', array(select json_build_object('name', slot_name, 'plugin', plugin, 'database', database,
			'confirmed', confirmed_flush_lsn - '0/0'::pg_lsn,
			'invalid', restart_lsn is null or columns->>'wal_status' = 'lost' or columns->>'conflicting' = 'true'
				or columns->>'invalidation_reason' is not null,
			'failover', columns->'failover')
		from pg_replication_slots slot, to_jsonb(slot) columns where slot_type = 'logical' and not temporary order by slot_name))`

// slotsWithoutLogQuery selects the logical slots that begin before the oldest file of the log. Patroni can copy such a slot
// to a new replica, and PostgreSQL does not call it invalid, because it has never had that file. The name of a file has
// its timeline, the upper half of its position, and its number within that half.
const slotsWithoutLogQuery = `select to_json(array(select slot_name from pg_replication_slots
	where slot_type = 'logical' and restart_lsn - '0/0'::pg_lsn < (
		select min((('x' || substr(name, 9, 8))::bit(32)::bigint << 32)
			+ ('x' || substr(name, 17, 8))::bit(32)::bigint * pg_size_bytes(current_setting('wal_segment_size')))
		from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$')))`

// orderedHostRulesQuery selects an array of numberedHostRule. It leaves out the rules for a role or a database that does
// not exist, because no client can use those. It selects a rule without a name for each line that has an error.
const orderedHostRulesQuery = `select to_json(array(
	select jsonb_build_object('name', ` + hostRuleName + `, 'method', auth_method, 'line', line_number)
		from (select *, row_number() over () as place from pg_hba_file_rules) rules, unnest(database) one_database, unnest(user_name) one_user
		where error is null
			and (one_user ~ '^(all$|[+/])' or one_user in (select rolname from pg_roles))
			and (one_database ~ '^(all|replication|same(user|role|group))$|^/' or one_database in (select datname from pg_database))
		order by place)
	|| array(select jsonb_build_object('line', line_number) from pg_hba_file_rules where error is not null))`

// These queries select the versions of the libraries that sort text, as the process has loaded them. The order of an
// index depends on them. A column of any database can have a collation of its own, so ICU counts even if no database
// has it as its default. PostgreSQL tells the version of libc since version 13, and that of a database since 15.
const (
	libraryVersions = `select 'ICU' as name, pg_collation_actual_version(oid) as version from pg_collation where collname = 'und-x-icu'
		union all (select 'libc', pg_collation_actual_version(oid) from pg_collation
			where collprovider = 'c' and collcollate !~* '^(C|POSIX|C[.].*)$' order by oid limit 1)`
	databaseVersions = `select 'the database ' || datname, pg_database_collation_actual_version(oid) from pg_database`

	collationsQueryBefore15 = `select json_object_agg(name, version) from (` + libraryVersions + ` union all select '', '') versions`
	collationsQuery         = `select json_object_agg(name, version) from (` + libraryVersions + ` union all ` + databaseVersions + `) versions`
)

func (c *cluster) readEquipment(ctx context.Context, n *node) *equipment {
	const firstWithVersionsOfDatabases = 150000
	versionsQuery := collationsQuery
	if n.status.Value.ServerVersion < firstWithVersionsOfDatabases {
		versionsQuery = collationsQueryBefore15
	}

	var found equipment
	found.basics = selectValue[basicEquipment](ctx, c.queries, n.server, basicEquipmentQuery)
	found.libraries = selectValue[[]string](ctx, c.queries, n.server, librariesQuery)
	found.hostRules = selectValue[[]numberedHostRule](ctx, c.queries, n.server, orderedHostRulesQuery)
	found.collations = selectValue[map[string]string](ctx, c.queries, n.server, versionsQuery)
	found.addresses = c.addressesOfMember(ctx, n)
	return &found
}

// observeEquipment asks the replicas that could take over, and then the leader. In that order, a copy of a slot cannot
// seem to be ahead of its original, and nothing that is dropped meanwhile seems to be missing.
func (c *cluster) observeEquipment(ctx context.Context, s *snapshot, q *system.Question) {
	s.acceptsLoss = c.recipe.AcceptsLoss

	var asking sync.WaitGroup
	for _, candidate := range s.candidates(q) {
		asking.Go(func() {
			candidate.equipment = c.readEquipment(ctx, candidate)
			if q.LogsIn && len(candidate.equipment.basics.Value.LogicalSlots) > 0 {
				candidate.equipment.slotsWithoutLog = selectValue[[]string](ctx, c.queries, candidate.server, slotsWithoutLogQuery)
			}
			if q.LogsIn && candidate.equipment.basics.Value.HasRestoreCommand {
				candidate.equipment.restoreTrial = c.tryRestoreCommand(ctx, candidate)
			}
			if q.LogsIn {
				candidate.equipment.fullDisk = system.Read(c.fullDiskOf(ctx, candidate, s.database.Value.SegmentBytes))
				candidate.equipment.lackedUse = c.firstLackedUse(ctx, candidate, s.leader())
			}
		})
	}
	asking.Wait()

	s.leader().equipment = c.readEquipment(ctx, s.leader())

	// Only a superuser sees the passwords. For any other user, the logins of the applications are the evidence.
	if q.LogsIn {
		s.leader().equipment.usersWithMD5 = selectValue[[]string](ctx, c.queries, s.leader().server, usersWithMD5Query).Value
	}
}

const usersWithMD5Query = `select to_json(array(select rolname from pg_authid where rolcanlogin and rolpassword like 'md5%'))`

const dataFolderQuery = `select to_json(current_setting('data_directory'))`

// fullDiskOf describes a disk of a replica that is too full for a promotion, or returns "". A replica can go on
// streaming into recycled files of the log, but a new timeline needs new files.
func (c *cluster) fullDiskOf(ctx context.Context, replica *node, segmentBytes uint64) (string, error) {
	const neededSegments = 4
	if replica.id == "" {
		return "", fmt.Errorf("the recipe lacks %s", replica.name())
	}

	folder := selectValue[string](ctx, c.queries, replica.server, dataFolderQuery)
	if folder.Err != nil {
		return "", withRight(folder.Err, rightToReadSettings)
	}
	return c.recipe.Machine(replica.id).FullDisk(ctx, neededSegments*segmentBytes, folder.Value, folder.Value+"/pg_wal")
}
