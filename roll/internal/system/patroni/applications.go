package patroni

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file uses a member as the applications do. Nobody has to say which login may open which database: a comparison
// demands only what has worked before, or what works on the leader.

const (
	// mostDatabases limits the databases that are opened, because each costs a connection for each login.
	mostDatabases = 100
	// connectionsAtOnce leaves the applications nearly all of max_connections.
	connectionsAtOnce = 4
)

// databasesQuery leaves out the templates, because a session there makes CREATE DATABASE fail.
const databasesQuery = `select to_json(array(select datname from pg_database where datallowconn and not datistemplate order by oid))`

// tablespacesQuery selects a tablespaceSample for each tablespace in which the database has something besides its default.
// A relation has lost its files if it is empty against the statistics. A locked one would make the query wait.
const tablespacesQuery = `select coalesce(json_object_agg(spcname, sample), '{}') from pg_tablespace space, lateral (
	select json_build_object('has_files', bool_or(bytes > 0) and not bool_or(bytes = 0 and relpages > 0), 'bytes', sum(bytes),
		'table', min(format('%I.%I', nspname, relname)) filter (where relkind = 'r' and bytes > 0
			and has_schema_privilege(relnamespace, 'usage') and has_table_privilege(id, 'select'))) sample, count(*) relations
	from (select oid as id, relname, relnamespace, relkind, relpages from pg_class
		where reltablespace = space.oid and relpersistence = 'p' and relkind in ('r', 'i', 'm') and not relisshared
			and not exists (select from pg_locks where relation = pg_class.oid and mode = 'AccessExclusiveLock')
		order by oid limit 100) oldest
	join pg_namespace on pg_namespace.oid = relnamespace, pg_relation_size(id) bytes) found
	where relations > 0`

// tablespaceSample describes the oldest relations of one database in one tablespace.
type tablespaceSample struct {
	HasFiles bool  `json:"has_files"`
	Bytes    int64 `json:"bytes"`
	// Table is the quoted name of one that tidal's user may read, or "".
	Table string `json:"table"`
}

// UseAsApplications implements system.Inspectable.
func (c *cluster) UseAsApplications(ctx context.Context, id string) facts.Set {
	described := c.recipe.Node(id)
	direct := databaseServerOf(described)

	var set facts.Set
	listed := selectValue[[]string](ctx, c.queries, direct, databasesQuery)
	databases := listed.Value[:min(len(listed.Value), mostDatabases)]
	if listed.Err != nil {
		set.AddUnread(system.KindDatabases, listed.Err)
	}
	if len(listed.Value) > mostDatabases {
		set.AddUnread("further databases in use", fmt.Errorf("tidal opens only the oldest %d", mostDatabases))
	}

	set.Append(useEach(databases, func(database string) facts.Set { return c.openDatabase(ctx, direct, database) }))

	// The applications' own database is tried even if the node does not list it, as when only the pooler has that name.
	if wanted := cmp.Or(described.Values[valueClientDatabase], direct.database); !slices.Contains(databases, wanted) {
		databases = append(databases, wanted)
	}
	pooler, hasPooler := poolerOf(described)
	var pooled []string
	if hasPooler {
		pooled = c.namesAtPooler(ctx, pooler, databases)
	}

	logins := c.recipe.Logins()
	for _, login := range logins {
		uses := c.openEach(ctx, c.asApplication(direct, login), databases)
		uses.Append(c.openEach(ctx, c.asApplication(pooler, login), pooled))

		// A login that opens nothing is one loss, and not one for each database.
		failure := failureOfAll(uses)
		set.AddAttempt(system.KindLogins, login.FactName(), failure)
		if failure == nil {
			set.Append(uses)
		}
	}
	if len(logins) == 0 {
		set.Append(c.openEach(ctx, pooler, pooled))
	}
	return set
}

// namesAtPooler adds the names that only the pooler has to some databases, if its console admits tidal's user.
func (c *cluster) namesAtPooler(ctx context.Context, pooler databaseServer, databases []string) []string {
	names := slices.Clone(databases)
	rows, _ := c.poolerDatabases(ctx, pooler) // The comparison of the settings reports that failure.
	for _, row := range rows {
		if !slices.Contains(names, row["name"]) && len(names) <= mostDatabases {
			names = append(names, row["name"])
		}
	}
	return names
}

// openDatabase opens a database as tidal's user, and reads from each of its tablespaces.
func (c *cluster) openDatabase(ctx context.Context, server databaseServer, database string) facts.Set {
	server.database = database
	samples := selectValue[map[string]tablespaceSample](ctx, c.queries, server, tablespacesQuery)

	var set facts.Set
	set.AddAttempt(system.KindDatabases, "the access to the database "+database, samples.Err)
	if samples.Err != nil {
		set.AddUnread("tablespaces of the database "+database, samples.Err)
	}

	for _, tablespace := range slices.Sorted(maps.Keys(samples.Value)) {
		sample := samples.Value[tablespace]
		place := "the database " + database + " in the tablespace " + tablespace

		var err error
		if !sample.HasFiles {
			err = errors.New("they are missing")
		} else if sample.Table != "" {
			_, err = c.queries.row(ctx, server, "select count(*) from (select from only "+sample.Table+" limit 1) first_row")
		}
		set.AddAttempt(system.KindDatabases, "the files of "+place, err)

		// Recovery creates a missing file anew, with only the pages that it replays.
		if err == nil {
			set.AddLevel(system.KindDatabases, "bytes of "+place, sample.Bytes)
		}
	}
	return set
}

// openEach logs in to some databases.
func (c *cluster) openEach(ctx context.Context, server databaseServer, databases []string) facts.Set {
	return useEach(databases, func(database string) facts.Set {
		opened := server
		opened.database = database
		_, err := c.queries.row(ctx, opened, "select 1")

		name := "the access of " + server.user + " to the database " + database
		if server.isPooler {
			name += " through its PgBouncer"
		}

		var set facts.Set
		set.AddAttempt(system.KindDatabases, name, err)
		return set
	})
}

// useEach calls use for some databases at once, and keeps their order in the result.
func useEach(databases []string, use func(database string) facts.Set) facts.Set {
	results := make([]facts.Set, len(databases))
	var using errgroup.Group
	using.SetLimit(connectionsAtOnce)
	for i, database := range databases {
		using.Go(func() error {
			results[i] = use(database)
			return nil
		})
	}
	_ = using.Wait() // The functions return no errors.

	var all facts.Set
	for _, result := range results {
		all.Append(result)
	}
	return all
}

// failureOfAll returns nil if any attempt has succeeded, and otherwise the cause of one.
func failureOfAll(attempts facts.Set) error {
	names := slices.Sorted(maps.Keys(attempts.Failures))
	if len(attempts.Facts) > 0 || len(names) == 0 {
		return nil
	}
	return errors.New(attempts.Failures[names[0]])
}

// firstLackedUse describes something that works on the leader and fails on a replica, or returns "".
func (c *cluster) firstLackedUse(ctx context.Context, replica, leader *node) string {
	if replica.id == "" || leader.id == "" {
		return "" // The recipe does not say how the applications reach such a member.
	}

	lacked, _ := c.recipe.FirstLackedUse(c.UseAsApplications(ctx, replica.id), func() facts.Set { return c.UseAsApplications(ctx, leader.id) })
	return lacked
}

// pooledNames has the databases that each PgBouncer has listed. It is safe for concurrent use.
type pooledNames struct {
	mu       sync.Mutex
	byPooler map[string][]string
}

// noteAndListAbsent adds the rows of SHOW DATABASES, and returns the earlier names that those lack.
func (p *pooledNames) noteAndListAbsent(pooler string, rows []map[string]string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byPooler == nil {
		p.byPooler = map[string][]string{}
	}

	absent := slices.Clone(p.byPooler[pooler])
	for _, row := range rows {
		if at := slices.Index(absent, row["name"]); at >= 0 {
			absent = slices.Delete(absent, at, at+1)
		} else {
			p.byPooler[pooler] = append(p.byPooler[pooler], row["name"])
		}
	}
	return absent
}
