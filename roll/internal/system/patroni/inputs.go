package patroni

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/roll/internal/inputs"
	"tidal/roll/internal/system"
	"tidal/roll/pending"
)

// This file describes what Patroni, and a PgBouncer on its machine, read when they start. postgres_inputs.go does the same
// for PostgreSQL.

// PendingChanges implements system.InputSource.
func (c *cluster) PendingChanges(ctx context.Context, machineNode inputs.Node) pending.Look {
	member := c.recipe.Node(machineNode.ID)
	own := newNode(member)
	server := c.observeInputs(ctx, own)

	var patroni, pooler, postgres pending.Look
	var looks sync.WaitGroup
	looks.Go(func() { postgres = c.lookAtPostgres(ctx, machineNode, own, server) })
	looks.Go(func() {
		patroni = machineNode.LookAtMain(ctx, inputs.Program{VariablePrefix: "PATRONI_", Describe: server.describePatroni})
	})
	if _, err := machineNode.Machine.Unit(); err == nil {
		pooler = machineNode.Look(ctx, inputs.Program{
			Name:       "pgbouncer",
			Unit:       cmp.Or(member.Values["pgbouncer_unit"], "pgbouncer"),
			IsOptional: member.Values["pgbouncer_port"] == "",
			Describe:   c.observePooler(ctx, member).describe,
		})
	}
	looks.Wait()

	patroni.Add(postgres)
	patroni.Add(pooler)
	return patroni
}

// memberTags is the part of a member's status that comes from its own file.
type memberTags struct {
	Tags map[string]json.RawMessage `json:"tags"`
}

func (s *serverInputs) describePatroni(files *inputs.Files) []inputs.Input {
	// The configuration is the last argument, and may be a folder. Without one, it comes from the environment.
	last := files.Command[len(files.Command)-1]
	if len(files.Command) < 2 || path.Base(last) == "patroni" || strings.HasPrefix(last, "-") {
		return nil
	}
	place := files.Resolve(last)
	paths := []string{place}
	if inFolder := files.Match(place + "/*.y*ml"); len(inFolder) > 0 {
		paths = inFolder
	}

	var found []inputs.Input
	for _, file := range paths {
		input := inputs.Input{Path: file, Settings: map[string]string{}, IsRequired: true}
		for name, value := range inputs.ParseYAML(files.Text(file)) {
			if name == "bootstrap" || strings.HasPrefix(name, "bootstrap.") { // Only a new cluster reads that section.
				continue
			}

			parameter, isParameter := strings.CutPrefix(name, "postgresql.parameters.")
			input.Settings[parameter] = value
			if isParameter {
				s.compareLocalParameter(&input, parameter)
			}
		}

		if len(paths) == 1 {
			s.compareTags(&input)
		}
		input.MayBeLoaded = s.mayHaveReloadedPatroni(files, files.Changed(file))
		found = append(found, input)
		found = append(found, inputs.TLSFiles(files, input.Settings)...)
	}
	return found
}

// compareLocalParameter looks whether Patroni has passed a parameter of its own file on to PostgreSQL.
func (s *serverInputs) compareLocalParameter(input *inputs.Input, name string) {
	written := input.Settings[name]
	running, isShown := s.running.Value.ByName[strings.ToLower(name)]

	passedOn := func(line fileSetting) bool {
		return line.File == s.places.Value.ConfigFile && strings.EqualFold(line.Name, name) && line.Value == written
	}
	if slices.ContainsFunc(s.lines.Value, passedOn) {
		input.Compare(name, true)
		return
	}

	// Patroni takes some parameters only from its dynamic configuration.
	if isShown && running.Source != "command line" && running.showsValueOfServer(name) && !strings.HasSuffix(running.File, ".auto.conf") {
		if isInEffect, err := running.equals(name, written); err == nil {
			input.Compare(name, isInEffect)
		}
	}
}

func (s *serverInputs) compareTags(input *inputs.Input) {
	_, isInBraces := input.Settings["tags"]
	if s.tags.Err != nil || isInBraces {
		return
	}

	// Patroni shows these only while they are on.
	for _, tag := range []string{"clonefrom", "noloadbalance", "nosync", "nofailover"} {
		isWritten := onOrOff(input.Settings["tags."+tag]) == "on"
		isShown := string(s.tags.Value.Tags[tag]) == "true"
		_, hasPriority := input.Settings["tags.failover_priority"] // That implies a value of nofailover.
		if tag != "nofailover" || !hasPriority {
			input.Compare("tags."+tag, isWritten == isShown)
		}
	}
}

// mayHaveReloadedPatroni reports whether Patroni may have read its file again after a moment. It does not tell that, but
// it reloads PostgreSQL then. It also does so for a new dynamic configuration, of which it saves a copy.
func (s *serverInputs) mayHaveReloadedPatroni(files *inputs.Files, moment time.Time) bool {
	const longestCycle = 5 * time.Second
	places := &s.places.Value
	if s.places.Err != nil {
		return false
	}

	savedCopy := path.Join(places.DataFolder, "patroni.dynamic.json")
	files.Text(savedCopy)
	isExplained := places.Loaded.Sub(files.Changed(savedCopy)).Abs() < longestCycle
	isStart := places.Loaded.Sub(places.Started).Abs() < longestCycle
	return places.Loaded.After(moment) && !isExplained && !isStart
}

// runningPooler holds what the console of a PgBouncer shows. A map is nil if tidal may not read it.
type runningPooler struct {
	settings  map[string]string
	databases map[string]map[string]string
}

func (c *cluster) observePooler(ctx context.Context, member system.Node) *runningPooler {
	pooler, hasPooler := poolerOf(member)
	if !hasPooler {
		return &runningPooler{}
	}

	settings, settingsErr := c.showOnConsole(ctx, pooler, "CONFIG")
	databases, databasesErr := c.showOnConsole(ctx, pooler, "DATABASES")
	if settingsErr != nil || databasesErr != nil {
		return &runningPooler{}
	}

	running := &runningPooler{settings: map[string]string{}, databases: map[string]map[string]string{}}
	for _, row := range settings {
		running.settings[row["key"]] = row["value"]
	}
	for _, row := range databases {
		running.databases["databases."+row["name"]] = row
	}
	delete(running.databases, "databases.pgbouncer")
	return running
}

// compare tells a file what the console shows of its settings. all has the last value of each one in any file.
func (r *runningPooler) compare(input *inputs.Input, all map[string]string) {
	if r.databases == nil {
		return
	}
	isWholeNumber := regexp.MustCompile(`^(0|[1-9]\d*)$`).MatchString

	for name, written := range input.Settings {
		running, isShown := r.settings[name]
		row, isServed := r.databases[name]
		switch {
		case written != all[name], name == fallbackDatabase:
		case isShown && (running == written || (isWholeNumber(running) && isWholeNumber(written))):
			input.Compare(name, running == written)
		case strings.HasPrefix(name, "databases.") && (!isServed || leadsTo(row, written)):
			input.Compare(name, isServed)
		}
	}

	input.IsGone = func(name string) bool {
		return strings.HasPrefix(name, "databases.") && name != fallbackDatabase && r.databases[name] == nil
	}
}

// fallbackDatabase serves each database that has no entry. The console lists those that it has served.
const fallbackDatabase = "databases.*"

// leadsTo reports whether a row of SHOW DATABASES is known to have all that an entry says.
func leadsTo(row map[string]string, entry string) bool {
	written := map[string]string{"port": "5432", "dbname": row["name"]}
	for _, word := range inputs.Words(entry) {
		key, value, _ := strings.Cut(word, "=")
		written[key] = value
	}

	shown := map[string]string{"host": row["host"], "port": row["port"], "dbname": row["database"], "user": row["force_user"]}
	maps.DeleteFunc(shown, func(_, value string) bool { return value == "" })
	return maps.Equal(written, shown)
}

// describe leaves out the auth_file, which PgBouncer reads again by itself.
func (r *runningPooler) describe(files *inputs.Files) []inputs.Input {
	at := slices.IndexFunc(files.Command, func(word string) bool { return strings.HasSuffix(word, ".ini") })
	if at < 0 {
		at = len(files.Command) - 1
	}

	found := inputs.ReadSections(files, files.Resolve(files.Command[at]), "pgbouncer")
	found[0].IsRequired = true

	settings := map[string]string{}
	for _, input := range found {
		maps.Copy(settings, input.Settings)
	}
	for i := range found {
		r.compare(&found[i], settings)
	}
	for name := range r.databases {
		if settings[name] == "" && settings[fallbackDatabase] == "" {
			found[0].Compare(name, false)
		}
	}

	for _, name := range []string{"auth_hba_file", "auth_ident_file"} {
		if settings[name] != "" {
			found = append(found, describeRules(files, files.Resolve(settings[name]), 0)...)
		}
	}
	return append(found, inputs.TLSFiles(files, settings)...)
}
