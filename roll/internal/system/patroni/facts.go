package patroni

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

var errNotRunning = errors.New("its PostgreSQL does not run, or its Patroni does not answer")

// factOnNode identifies a fact of one node.
type factOnNode struct {
	node string
	fact facts.Fact
}

// Facts implements facts.Source.
func (c *cluster) Facts(ctx context.Context, id string) facts.Set {
	described := c.recipe.Node(id)
	s := c.observeMembers(ctx, nil)
	own := s.nodeWithID(id)

	var set facts.Set
	s.addPosition(&set, own)
	c.addHistory(ctx, &set, own)
	c.addArchiver(ctx, &set, s)
	c.addPooler(ctx, &set, described)
	c.addSlots(ctx, &set, s, own)
	c.addQueriedFacts(ctx, &set, own)

	// Unexplained needs to know which facts the node has had in common with the cluster.
	if witnesses := s.witnessesFor(own); len(witnesses) > 0 {
		var theirs facts.Set
		c.addQueriedFacts(ctx, &theirs, witnesses[0])
		for _, fact := range theirs.Facts {
			c.witnessed.Store(factOnNode{node: id, fact: fact}, true)
		}
	}
	return set
}

// addPosition notes what the node holds, and that it gets more. It needs no timeline, because a replica streams only
// if it follows that of its source.
func (s *snapshot) addPosition(set *facts.Set, own *node) {
	if state := s.stateOf(own); state.Down != nil {
		set.AddUnread(kindData, state.Down)
		set.AddUnread(kindReplication, state.Down)
		return
	}

	status := &own.status.Value
	position := int64(min(status.position(), math.MaxInt64))
	set.Add(kindData, "the database system "+status.SystemID)
	set.Facts = append(set.Facts, facts.Fact{Kind: kindData, Name: "its position in the write-ahead log", Level: position})

	if own.entry != nil && (own.entry.holdsLock() || s.streams(own)) {
		set.Add(kindReplication, "its streaming replication")
	}
}

// addPooler notes what the node's PgBouncer does for clients, if the recipe names its port.
func (c *cluster) addPooler(ctx context.Context, set *facts.Set, described system.Node) {
	pooler, hasPooler := poolerOf(described)
	if !hasPooler {
		return
	}

	offersTLS, err := c.queries.offersTLS(ctx, pooler)
	if system.NothingListens(err) {
		return
	}
	if err != nil {
		set.AddUnread(kindPooler, err)
		return
	}

	set.Add(kindPooler, "its PgBouncer")
	if offersTLS {
		set.Add(kindPooler, "the TLS of its PgBouncer")
	}
	// PgBouncer need not admit tidal's user. But if it does, it should also do so after the restart.
	if _, err = c.queries.row(ctx, pooler, "select 1"); err == nil {
		set.Add(kindPooler, "logins through its PgBouncer")
	}
}

// addSlots notes the logical slots that Patroni keeps on each member, and the consumers that are no members, such as
// Barman or a subscriber.
func (c *cluster) addSlots(ctx context.Context, set *facts.Set, s *snapshot, own *node) {
	slots, err := selectList[replicationSlot](ctx, c.queries, own, slotsQuery)
	if err != nil {
		set.AddUnread(kindConsumers, err)
		set.AddUnread(kindSlots, err)
		return
	}

	config := readPage[dynamicConfig](ctx, c.queries, own.url+"/config")
	if config.Err != nil {
		set.AddUnread(kindSlots, config.Err)
	}
	for _, slot := range slots {
		if slot.Consumer != nil && s.list.named(*slot.Consumer) == nil {
			set.Add(kindConsumers, consumerName(slot))
		}
		if _, isPermanent := config.Value.Slots[slot.Name]; isPermanent && slot.IsLogical {
			set.Add(kindSlots, "the logical slot "+slot.Name)
		}
	}
}

func consumerName(slot replicationSlot) string { return "the consumer of the slot " + slot.Name }

func (c *cluster) addQueriedFacts(ctx context.Context, set *facts.Set, n *node) {
	// If a query fails that needs no right, then the login or the server is at fault, and the others would fail too.
	var obstacle error
	for _, query := range factQueries() {
		if obstacle != nil {
			set.AddUnread(query.kind, obstacle)
			continue
		}

		names, err := selectList[string](ctx, c.queries, n, query.sql)
		switch {
		case err != nil && query.right != "":
			set.AddUnread(query.kind, fmt.Errorf("they need a superuser or %s: %w", query.right, err))
		case err != nil:
			obstacle = err
			set.AddUnread(query.kind, err)
		}

		for _, name := range names {
			set.Add(query.kind, name)
		}
	}
}

// selectList runs a query that selects a JSON array.
func selectList[Item string | replicationSlot](ctx context.Context, from queries, n *node, sql string) ([]Item, error) {
	if !n.isRunning() {
		return nil, errNotRunning
	}

	items := selectValue[[]Item](ctx, from, n.server, sql)
	return items.Value, items.Err
}

// witnessesFor returns the other members that run, which show what the cluster has. The leader comes first.
func (s *snapshot) witnessesFor(own *node) []*node {
	members := append([]*node{s.leader()}, s.replicas()...)
	return slices.DeleteFunc(members, func(n *node) bool { return n == nil || n == own || !n.isRunning() })
}

func (s *snapshot) nodeWithID(id string) *node {
	return s.nodes[slices.IndexFunc(s.nodes, func(n *node) bool { return n.id == id })]
}

// What follows has the SQL that reads facts. Each factQuery selects a JSON array of their names. No name has the value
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

// settingsQuery names the settings that a successor needs in order to keep data or protect them. It leaves out those that only tune the server. The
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
