package patroni

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// This file reads all settings of a member: those of PostgreSQL, its tags, and those of its PgBouncer.

// Settings implements system.Inspectable.
func (c *cluster) Settings(ctx context.Context, id string) []facts.Page {
	described := c.recipe.Node(id)
	own := newNode(described)
	own.status = c.readStatus(ctx, own.url)

	pages := append(c.parameterPages(ctx, own), c.tagPage(ctx, own))
	if pooler, hasPooler := poolerOf(described); hasPooler {
		pages = append(pages, c.poolerPages(ctx, pooler)...)
	}
	return pages
}

// parameterPages has a second page for a replica, because a primary ignores the settings for recovery.
func (c *cluster) parameterPages(ctx context.Context, own *node) []facts.Page {
	config := readPage[dynamicConfig](ctx, c.queries, own.url+"/config")
	running := selectValue[runningSettings](ctx, c.queries, own.server, runningSettingsQuery)

	general := facts.Page{Kind: "settings", Version: running.Value.ByName["server_version_num"].Value, Err: cmp.Or(own.status.Err, config.Err, running.Err)}
	ofReplica := facts.Page{Kind: "settings for recovery", Version: general.Version}
	if general.Err != nil {
		return []facts.Page{general}
	}

	local := wordsOf(strings.ToLower(c.recipe.Node(own.id).Values[valueLocalSettings]))
	isPending := func(name string) bool {
		return !slices.Contains(local, name) && running.Value.awaitsConfiguredValue(name, &config.Value, own)
	}

	for _, name := range slices.Sorted(maps.Keys(running.Value.ByName)) {
		shown := running.Value.ByName[name]
		if config.Value.followsRole(name) || shown.belongsToSession(name) {
			continue
		}

		// PostgreSQL hides the command while archive_mode is off.
		awaitsArchiveMode := name == "archive_command" && running.Value.awaitsConfiguredValue("archive_mode", &config.Value, own)
		noted := facts.Setting{Name: name, Value: shown.Value, Origin: shown.origin(name), IsPending: shown.AwaitsRestart || awaitsArchiveMode || isPending(name)}
		noted.Aliases = []string{"postgresql.parameters." + name}
		if name == "listen_addresses" || name == "port" {
			noted.Aliases = []string{"postgresql.listen"}
		}

		if strings.HasPrefix(name, "recovery_") || name == "restore_command" || name == "archive_cleanup_command" {
			ofReplica.Settings = append(ofReplica.Settings, noted)
		} else {
			general.Settings = append(general.Settings, noted)
		}
	}

	pages := []facts.Page{general}
	if rolesOfStatus()[own.status.Value.Role] == roleReplica {
		pages = append(pages, ofReplica)
	}
	if !running.Value.IsComplete {
		pages = append(pages, facts.Page{Kind: "settings that PostgreSQL hides", Err: fmt.Errorf("they need a superuser or %s", rightToReadSettings)})
	}
	return pages
}

// awaitsConfiguredValue reports whether Patroni will give a parameter another value, whether or not it has noticed that yet.
func (r *runningSettings) awaitsConfiguredValue(name string, config *dynamicConfig, own *node) bool {
	running := r.ByName[name]
	if _, isFlagged := own.status.Value.PendingSettings[name]; isFlagged || running.AwaitsRestart {
		return true
	}

	configured := config.PostgreSQL.parametersFor(own.configRole())[name]
	if !configured.isSet() || strings.HasSuffix(running.File, "postgresql.auto.conf") || !running.showsValueOfServer(name) {
		return false
	}
	isInEffect, err := running.equals(name, configured.text())
	return err == nil && !isInEffect
}

// followsRole reports whether Patroni rewrites a setting whenever a member of the cluster changes its role, or leaves.
func (c *dynamicConfig) followsRole(name string) bool {
	switch name {
	case "in_hot_standby", "primary_conninfo", "primary_slot_name", "promote_trigger_file", "recovery_target_timeline", "synchronized_standby_slots":
		return true
	case "synchronous_standby_names", "hot_standby_feedback":
		if c.isDecidedByPatroni(name) {
			return true
		}
	}
	return c.PostgreSQL.differsByRole(name, rolePrimary, roleReplica) || c.PostgreSQL.differsByRole(name, roleStandbyLeader, roleReplica)
}

// belongsToSession reports whether the value is that of tidal's own session, its user or its database.
func (r *runningSetting) belongsToSession(name string) bool {
	isOfTransaction := name == "transaction_read_only" || name == "transaction_isolation" || name == "transaction_deferrable"
	return isOfTransaction || slices.Contains([]string{"client", "session", "user", "database", "database user"}, r.Source)
}

func (r *runningSetting) origin(name string) facts.Origin {
	// Before version 15, PostgreSQL also calls a value that it has worked out an override.
	namesFile := strings.HasSuffix(name, "_file") || name == "data_directory"
	if r.Source == "default" || (r.Source == "override" && !namesFile) {
		return facts.OriginProgram
	}
	return facts.OriginOperator
}

func (c *cluster) tagPage(ctx context.Context, own *node) facts.Page {
	status := readPage[struct {
		Tags map[string]json.RawMessage `json:"tags"`
	}](ctx, c.queries, own.url+"/patroni")

	page := facts.Page{Kind: "tags", Version: own.status.Value.Patroni.Version, Err: own.status.Err}
	for _, name := range slices.Sorted(maps.Keys(status.Value.Tags)) {
		page.Add("tags."+name, string(status.Value.Tags[name]), facts.OriginUnknown)
	}
	return page
}

// poolerOf returns the login of tidal's user at the PgBouncer of a node.
func poolerOf(described system.Node) (_ databaseServer, hasPooler bool) {
	pooler := databaseServerOf(described)
	pooler.port = described.Values["pgbouncer_port"]
	pooler.isPooler = true
	return pooler, pooler.port != ""
}

// showOnConsole runs a command SHOW on the console of a PgBouncer.
func (c *cluster) showOnConsole(ctx context.Context, pooler databaseServer, subject string) ([]map[string]string, error) {
	pooler.database = "pgbouncer"
	rows, err := c.queries.table(ctx, pooler, "SHOW "+subject)
	if err != nil {
		return nil, fmt.Errorf("they need %s among PgBouncer's stats_users: %w", pooler.user, err)
	}
	return rows, nil
}

func (c *cluster) poolerPages(ctx context.Context, pooler databaseServer) []facts.Page {
	config := facts.Page{Kind: "settings of PgBouncer"}
	// With a fallback entry, PgBouncer lists each database that a client has asked for since its start.
	databases := facts.Page{Kind: "databases of PgBouncer", MayGrow: true}

	versions, err := c.showOnConsole(ctx, pooler, "VERSION")
	if err != nil {
		config.Err, databases.Err = err, err
		return []facts.Page{config, databases}
	}
	for _, row := range versions {
		config.Version = row["version"]
	}

	rows, err := c.showOnConsole(ctx, pooler, "CONFIG")
	config.Err = err
	for _, row := range rows {
		byDefault, showsDefault := row["default"]
		origin := facts.OriginUnknown
		if showsDefault && byDefault == row["value"] {
			origin = facts.OriginProgram
		}
		config.Add("pgbouncer."+row["key"], row["value"], origin, row["key"])
	}

	rows, databases.Err = c.poolerDatabases(ctx, pooler)
	for _, row := range rows {
		target := []string{row["host"], row["port"], row["database"], row["force_user"], row["pool_mode"]}
		databases.Add("databases."+row["name"], strings.Join(target, " "), facts.OriginOperator)
	}
	return []facts.Page{config, databases}
}

// poolerDatabases lists the databases of a PgBouncer. It first asks for those that it has listed earlier and lacks now,
// because a fallback entry serves a database without listing it.
func (c *cluster) poolerDatabases(ctx context.Context, pooler databaseServer) ([]map[string]string, error) {
	rows, err := c.showOnConsole(ctx, pooler, "DATABASES")
	if err != nil {
		return nil, err
	}

	hasAskedForAny := false
	for _, name := range c.pooled.noteAndListAbsent(pooler.host+" "+pooler.port, rows) {
		pooler.database = name
		_, _ = c.queries.row(ctx, pooler, "select 1") // Even a refused login makes PgBouncer list the database.
		hasAskedForAny = true
	}
	if hasAskedForAny {
		rows, err = c.showOnConsole(ctx, pooler, "DATABASES")
	}

	return slices.DeleteFunc(rows, func(row map[string]string) bool { return row["name"] == "pgbouncer" }), err
}

// storageQuery selects the folders of a member by their purposes, and under "archive" its command.
const storageQuery = `select json_object_agg(purpose, folder) from (
	values ('data directory', current_setting('data_directory')), ('write-ahead log', current_setting('data_directory') || '/pg_wal'),
		('archive', current_setting('archive_command'))
	union all select 'tablespace ' || spcname, current_setting('data_directory') || '/pg_tblspc/' || oid
		from pg_tablespace where spcname !~ '^pg_') folders (purpose, folder)`

// Folders implements system.Inspectable.
func (c *cluster) Folders(ctx context.Context, id string) (map[string]string, error) {
	answer := selectValue[map[string]string](ctx, c.queries, databaseServerOf(c.recipe.Node(id)), storageQuery)
	if answer.Err != nil {
		return nil, withRight(answer.Err, rightToReadSettings)
	}

	// A command that copies to a local folder names it before the placeholder for the file.
	folders := answer.Value
	target := regexp.MustCompile(`(?:^|[\s"'=>])(/[\w./-]*)%f`).FindStringSubmatch(folders["archive"])
	delete(folders, "archive")
	if target != nil {
		folders["archive"] = path.Dir(target[1])
	}
	return folders, nil
}
