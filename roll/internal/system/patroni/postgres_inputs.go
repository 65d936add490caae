package patroni

import (
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"tidal/roll/internal/inputs"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/pending"
)

// This file finds what PostgreSQL would load at its next start. A superuser needs no login to the machine for that.

// serverPlaces is the answer to serverPlacesQuery.
type serverPlaces struct {
	Started    time.Time         `json:"started"`
	Loaded     time.Time         `json:"loaded"`
	DataFolder string            `json:"data"`
	ConfigFile string            `json:"config"`
	RuleFiles  []string          `json:"rules"`
	TLSFiles   map[string]string `json:"tls"`
}

const serverPlacesQuery = `select json_build_object('started', pg_postmaster_start_time(), 'loaded', pg_conf_load_time(),
	'data', current_setting('data_directory'), 'config', current_setting('config_file'),
	'rules', array[current_setting('hba_file'), current_setting('ident_file')],
	'tls', (select json_object_agg(name, setting) from pg_settings
		where name in ('ssl_cert_file', 'ssl_key_file', 'ssl_ca_file', 'ssl_crl_file') and setting <> '' and current_setting('ssl')::bool))`

// fileSetting is a row of pg_file_settings. A line that PostgreSQL cannot parse has no name.
type fileSetting struct {
	Name     string `json:"name"`
	Value    string `json:"setting"`
	File     string `json:"sourcefile"`
	HasError bool   `json:"has_error"`
}

const fileSettingsQuery = `select to_json(array(select json_build_object('name', lower(name), 'setting', setting, 'sourcefile', sourcefile,
	'has_error', error is not null) from pg_file_settings order by seqno))`

const (
	rightToReadFileSettings = "SELECT on the view pg_file_settings, and EXECUTE on pg_show_all_file_settings()"
	rightToReadFiles        = "a login to the machine"
)

// serverInputs holds what a member says about its inputs.
type serverInputs struct {
	places  system.Reading[serverPlaces]
	lines   system.Reading[[]fileSetting]
	running system.Reading[runningSettings]
	config  system.Reading[dynamicConfig]
	tags    system.Reading[memberTags]
	// hasBadRules is set if pg_hba.conf has an error. A reload then keeps the former rules, and a start fails.
	hasBadRules bool
}

func (c *cluster) observeInputs(ctx context.Context, n *node) *serverInputs {
	const badRulesQuery = `select to_json(exists(select from pg_hba_file_rules where error is not null))`

	n.status = c.readStatus(ctx, n.url)
	return &serverInputs{
		places: selectValue[serverPlaces](ctx, c.queries, n.server, serverPlacesQuery),
		// The files come first. If Patroni reloads between these two, the difference is in its own file.
		lines:       selectValue[[]fileSetting](ctx, c.queries, n.server, fileSettingsQuery),
		running:     selectValue[runningSettings](ctx, c.queries, n.server, runningSettingsQuery),
		config:      readPage[dynamicConfig](ctx, c.queries, n.url+"/config"),
		tags:        readPage[memberTags](ctx, c.queries, n.url+"/patroni"),
		hasBadRules: selectValue[bool](ctx, c.queries, n.server, badRulesQuery).Value,
	}
}

func (c *cluster) lookAtPostgres(ctx context.Context, machineNode inputs.Node, own *node, server *serverInputs) pending.Look {
	if server.running.Err != nil {
		return inputs.Unread(server.running.Err)
	}
	local := wordsOf(strings.ToLower(c.recipe.Node(own.id).Values[valueLocalSettings]))
	look := server.compareSettings(own.configRole(), local)

	// PostgreSQL may have read a file while Patroni or another tool was writing it, so a finding needs a second look.
	needsName := func(change pending.Change) bool { return change.MadeBy == "" }
	if server.hasBadRules || slices.ContainsFunc(look.Changes, needsName) {
		server = c.observeInputs(ctx, own)
		if server.running.Err != nil {
			return inputs.Unread(server.running.Err)
		}
		look = server.compareSettings(own.configRole(), local)
	}

	if server.places.Err != nil {
		look.Add(inputs.Unread(withRight(server.places.Err, rightToReadSettings)))
		return look
	}

	files := machineNode.Look(ctx, inputs.Program{Name: "postgresql", Describe: server.describeFiles})
	if len(files.Unread) > 0 {
		reader := sqlReader{queries: c.queries, server: own.server}
		files = machineNode.LookThrough(ctx, reader, inputs.Program{Name: "sql", Describe: server.describeFiles})
	}
	look.Add(files)

	rules := server.places.Value.RuleFiles[0]
	isListed := slices.ContainsFunc(look.Changes, func(change pending.Change) bool { return change.File == rules })
	if server.hasBadRules && !isListed {
		look.Changes = append(look.Changes, pending.Change{File: rules, HasUnnamedPart: true})
	}
	return look
}

// compareSettings compares postgresql.conf and all that it includes with the running settings. Patroni writes that file
// itself before each start, so its differences are those of Patroni's own configuration.
func (s *serverInputs) compareSettings(role configRole, local []string) pending.Look {
	running := s.running.Value.ByName
	var look pending.Look
	ownFile := s.places.Value.ConfigFile

	namesByFile := map[string][]string{}
	if s.lines.Err == nil && s.places.Err == nil {
		namesByFile = s.differencesByFile()
	} else if s.lines.Err != nil {
		look.Add(inputs.Unread(fmt.Errorf("PostgreSQL's files of settings: %w", withRight(s.lines.Err, rightToReadFileSettings))))
	}

	// A member notices a new dynamic configuration only in its next cycle.
	ofPatroni := namesByFile[ownFile]
	for name, configured := range s.config.Value.PostgreSQL.parametersFor(role) {
		setting, isShown := running[name]
		isComparable := isShown && configured.isSet() && !slices.Contains(local, name) && setting.showsValueOfServer(name)
		if isInEffect, err := setting.equals(name, configured.text()); isComparable && err == nil && !isInEffect {
			ofPatroni = append(ofPatroni, name)
		}
	}
	ofPatroni = slices.DeleteFunc(ofPatroni, func(name string) bool { return name == "" || s.config.Value.isDecidedByPatroni(name) })
	if len(ofPatroni) > 0 {
		look.Changes = append(look.Changes, pending.Change{Settings: slices.Compact(slices.Sorted(slices.Values(ofPatroni))), MadeBy: pending.ByPatroni})
	}

	delete(namesByFile, ownFile)
	for _, file := range slices.Sorted(maps.Keys(namesByFile)) {
		names := slices.Compact(slices.Sorted(slices.Values(namesByFile[file])))
		change := pending.Change{File: file, HasUnnamedPart: slices.Contains(names, "")}
		change.Settings = slices.DeleteFunc(names, func(name string) bool { return name == "" })
		look.Changes = append(look.Changes, change)
	}
	for _, line := range s.lines.Value {
		look.Names = append(look.Names, line.File)
	}
	return look
}

// differencesByFile returns the names of the settings that a start would change. An empty one stands for a line with an error.
func (s *serverInputs) differencesByFile() map[string][]string {
	ownFile := s.places.Value.ConfigFile
	namesByFile := map[string][]string{}

	lastLines := map[string]fileSetting{}
	for _, line := range s.lines.Value {
		_, isKnown := s.running.Value.ByName[line.Name]
		if line.HasError && !isKnown && line.File != "" { // Such a word may be a part of a secret.
			namesByFile[line.File] = append(namesByFile[line.File], "")
		}
		lastLines[line.Name] = line
	}

	for name, running := range s.running.Value.ByName {
		line, isWritten := lastLines[name]
		file := line.File
		// The value may differ because a file that has overridden Patroni's does so no more.
		// A file that still has its line is merely overridden by Patroni now, as initdb's shared_buffers is.
		isStillThere := slices.ContainsFunc(s.lines.Value, func(other fileSetting) bool { return other.Name == name && other.File == running.File })
		if !isWritten || (file == ownFile && running.File != "" && !isStillThere) {
			file = running.File
		}

		isRemoved := !isWritten && running.Source == "configuration file" && file != ""
		isOverridden := running.Source == "command line" && file != ownFile
		if isRemoved || (isWritten && !isOverridden && running.differsFrom(name, &line)) {
			namesByFile[file] = append(namesByFile[file], name)
		}
	}
	return namesByFile
}

func (r *runningSetting) differsFrom(name string, line *fileSetting) bool {
	if !r.showsValueOfServer(name) {
		return false
	}
	if r.Value == "pg_catalog."+line.Value { // PostgreSQL completes the name of a configuration for text search.
		return false
	}

	isInEffect, err := r.equals(name, line.Value)
	if err != nil {
		return line.HasError
	}
	return !isInEffect
}

func (s *serverInputs) describeFiles(files *inputs.Files) []inputs.Input {
	places := &s.places.Value

	var found []inputs.Input
	for _, file := range places.RuleFiles {
		// Patroni writes the file again before each start if its configuration has the rules.
		if strings.HasPrefix(files.Text(file), "# Do not edit this file manually!") {
			continue
		}
		rules := describeRules(files, file, 0)

		// Patroni copies the file right after each start, so the copy has the loaded rules until the next reload.
		copied := path.Join(places.DataFolder, path.Base(file)+".backup")
		copiedRules := rulesIn(files.Text(copied))
		if files.Changed(copied).After(places.Loaded) {
			rules[0].IsFullyCompared = true
			rules[0].Compare(inputs.Unnamed, copiedRules == rules[0].Settings[inputs.Unnamed])
		}
		found = append(found, rules...)
	}
	for _, name := range slices.Sorted(maps.Keys(places.TLSFiles)) {
		found = append(found, inputs.Input{Path: inputs.ResolveIn(places.DataFolder, places.TLSFiles[name])})
	}

	for i := range found {
		found[i].Load = inputs.Load{ID: places.Loaded.UTC().String(), At: places.Loaded}
	}
	return found
}

// describeRules returns a file in the format of pg_hba.conf, and then those that it includes.
func describeRules(files *inputs.Files, file string, depth int) []inputs.Input {
	const deepestInclude = 3
	rules := rulesIn(files.Text(file))
	found := []inputs.Input{{Path: file, Settings: map[string]string{inputs.Unnamed: rules}}}

	for line := range strings.SplitSeq(rules, "\n") {
		words := inputs.Words(line)
		if len(words) != 2 || !strings.HasPrefix(words[0], "include") || depth == deepestInclude {
			continue
		}

		included := []string{inputs.ResolveIn(path.Dir(file), words[1])}
		if words[0] == "include_dir" {
			included = files.Match(included[0] + "/*.conf")
		}
		for _, each := range included {
			found = append(found, describeRules(files, each, depth+1)...)
		}
	}
	return found
}

// rulesIn disregards the comments and the layout.
func rulesIn(text string) string {
	var rules []string
	for _, line := range inputs.Lines(text) {
		if !strings.Contains(line, `"`) {
			line, _, _ = strings.Cut(line, "#")
		}
		rules = append(rules, strings.Join(strings.Fields(line), " "))
	}
	return strings.Join(rules, "\n")
}

// sqlReader implements inputs.Reader with PostgreSQL's own functions, whose times have only whole seconds. It lists no folders.
type sqlReader struct {
	queries queries
	server  databaseServer
}

func (r sqlReader) ReadInputs(ctx context.Context, request machine.InputRequest) (machine.Inputs, error) {
	// The paths travel in hexadecimal, so that none can end its quotes.
	listOf := func(paths []string) string { return hex.EncodeToString([]byte(strings.Join(paths, "\n"))) }
	query := fmt.Sprintf(`with asked(path, has_text) as (
			select unnest(string_to_array(convert_from(decode('%s', 'hex'), 'UTF8'), chr(10))), false
			union all select unnest(string_to_array(convert_from(decode('%s', 'hex'), 'UTF8'), chr(10))), true)
		select json_build_object('identity', (select system_identifier::text from pg_control_system()), 'files', array(
			select json_build_object('path', path, 'sum', encode(sha256(content), 'hex'), 'changed', (pg_stat_file(path, true)).change,
				'text', case when has_text then encode(content, 'base64') end)
			from asked, pg_read_binary_file(path, 0, 1048576, true) content order by has_text))`, listOf(request.Sums), listOf(request.Texts))

	answer := selectValue[struct {
		Identity string `json:"identity"`
		Files    []struct {
			Path    string    `json:"path"`
			Sum     string    `json:"sum"`
			Changed time.Time `json:"changed"`
			Text    []byte    `json:"text"`
		} `json:"files"`
	}](ctx, r.queries, r.server, query)
	if answer.Err != nil {
		return machine.Inputs{}, fmt.Errorf("pg_hba.conf: %w", withRight(answer.Err, rightToReadFiles))
	}

	read := machine.Inputs{Identity: answer.Value.Identity, Files: map[string]machine.File{}}
	for _, file := range answer.Value.Files {
		read.Files[file.Path] = machine.File{Sum: file.Sum, Changed: file.Changed, Text: string(file.Text), HasText: file.Text != nil}
	}
	return read, nil
}
