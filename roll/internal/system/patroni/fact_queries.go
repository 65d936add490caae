package patroni

// This file has the SQL that reads facts. Each factQuery selects a JSON array of their names. No name has the value
// of archive_command or restore_command, or an option of pg_hba.conf, because those may hold passwords.

// These are the kinds of facts.
const (
	kindData        = "data"
	kindDirectory   = "data directories"
	kindHistory     = "timelines and transactions"
	kindArchiver    = "results of archiving"
	kindReplication = "links to the source"
	kindPooler      = "services of PgBouncer"
	kindRecovery    = "settings of a replica"
	kindSettings    = "settings"
	kindLibraries   = "preloaded libraries"
	kindConsumers   = "consumers of replication slots"
	kindSlots       = "permanent logical slots"
	kindHostRules   = "rules of pg_hba.conf"
	kindCatalog     = "databases and roles"
)

// These are the rights that some queries need.
const (
	rightToListFiles     = "the role pg_monitor"
	rightToExamineFiles  = "EXECUTE on the function pg_stat_file(text)"
	rightToReadSettings  = "the role pg_read_all_settings"
	rightToReadHostRules = "SELECT on the view pg_hba_file_rules, and EXECUTE on its function"
)

// factQuery reads one kind of facts.
type factQuery struct {
	kind string
	sql  string
	// right is the privilege for tidal's user, unless it is a superuser. It is empty if every user may run the query.
	right string
}

func factQueries() []factQuery {
	return []factQuery{
		{kind: kindRecovery, sql: recoveryQuery},
		{kind: kindDirectory, sql: directoryQuery, right: rightToExamineFiles},
		{kind: kindSettings, sql: settingsQuery},
		{kind: kindLibraries, sql: librariesQuery, right: rightToReadSettings},
		{kind: kindHostRules, sql: hostRulesQuery, right: rightToReadHostRules},
		{kind: kindCatalog, sql: catalogQuery},
	}
}

// recoveryQuery finds nothing on a primary.
const recoveryQuery = `select to_json(array(select name from (values
	('its replication slot on the source', current_setting('primary_slot_name') <> ''),
	('its restore_command', current_setting('restore_command') <> ''),
	('its recovery_min_apply_delay', current_setting('recovery_min_apply_delay') <> '0')
) settings (name, is_on) where is_on and pg_is_in_recovery()))`

// directoryQuery tells a data directory from a new clone, with which Patroni silently refills a member that has lost its
// own. The folder pg_multixact has two fixed entries, so its time is that of its creation, also after pg_rewind.
const directoryQuery = `select to_json(array['its data directory, which was created at ' ||
	to_char((pg_stat_file('pg_multixact')).modification at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"')])`

// settingsQuery names the settings that keep data or protect them. It leaves out those that only tune the server. The
// command "true" is the usual way to switch the archive off without a restart.
const settingsQuery = `select to_json(array(select name from (values
	('fsync', current_setting('fsync') = 'on'),
	('full_page_writes', current_setting('full_page_writes') = 'on'),
	('data_checksums', current_setting('data_checksums') = 'on'),
	('synchronous_commit', current_setting('synchronous_commit') <> 'off'),
	('synchronous_commit on standbys', current_setting('synchronous_commit') not in ('off', 'local')),
	('wal_level = logical', current_setting('wal_level') = 'logical'),
	('archive_mode', current_setting('archive_mode') <> 'off'),
	('archive_mode = always', current_setting('archive_mode') = 'always'),
	('archive_command or archive_library', current_setting('archive_command') !~ '^(|:|(.*/)?true|[(]disabled[)])$'
		or current_setting('archive_library', true) <> ''),
	('ssl', current_setting('ssl') = 'on'),
	('ssl_ca_file', current_setting('ssl_ca_file') <> ''),
	('ssl_crl_file', current_setting('ssl_crl_file') <> '')
) settings (setting, is_on), concat('the setting ', setting) name where is_on))`

const librariesQuery = `select to_json(array(select 'the preloaded library ' || regexp_replace(library, '^.*/|[" ]|[.]so', '', 'g')
	from regexp_split_to_table(current_setting('shared_preload_libraries'), ',') library where library <> ''))`

// hostRuleName is the expression for the name that parseHostRule reads.
const hostRuleName = `format('the rule "%s" of pg_hba.conf', concat_ws(' ', type, one_database, one_user, address, netmask,
	case when auth_method = 'reject' then auth_method end))`

// hostRulesQuery has a name for each database and user of a rule, so that a longer list is no loss. Nor is another
// method, such as scram-sha-256 instead of md5. The view shows the file, which the server may not have loaded.
const hostRulesQuery = `select to_json(array(
	select 'a pg_hba.conf without errors' where not exists (select from pg_hba_file_rules where error is not null)
	union all (select distinct ` + hostRuleName + `
		from pg_hba_file_rules, unnest(database) one_database, unnest(user_name) one_user where error is null order by 1)))`

const catalogQuery = `select to_json(array(
	(select 'the database ' || datname from pg_database order by 1)
	union all (select 'the role ' || concat_ws(' ', rolname,
			case when rolcanlogin then 'LOGIN' end, case when rolsuper then 'SUPERUSER' end,
			case when rolreplication then 'REPLICATION' end, case when rolcreatedb then 'CREATEDB' end,
			case when rolcreaterole then 'CREATEROLE' end, case when rolbypassrls then 'BYPASSRLS' end)
		from pg_roles where rolname !~ '^pg_' order by 1)
	union all (select distinct format('the membership of %s in %s', member::regrole, roleid::regrole)
		from pg_auth_members where member::regrole::text !~ '^pg_' order by 1)))`

// slotsQuery selects an array of replicationSlot.
const slotsQuery = `select to_json(array(select json_build_object(
		'name', slot_name, 'logical', slot_type = 'logical', 'consumer', application_name)
	from pg_replication_slots left join pg_stat_replication on pid = active_pid where not temporary order by slot_name))`

// replicationSlot is a slot that outlasts its session.
type replicationSlot struct {
	Name      string `json:"name"`
	IsLogical bool   `json:"logical"`
	// Consumer is the application_name of the client that streams from the slot. It is nil if there is none.
	Consumer *string `json:"consumer"`
}
