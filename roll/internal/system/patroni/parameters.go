package patroni

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// This file compares the parameters in Patroni's configuration with the settings that a member runs with. Patroni's flag
// pending_restart does not prove that they agree: it stays off if ALTER SYSTEM or the member's own file overrides a
// parameter, and a restart clears it even if Patroni has dropped the value.

// valueLocalSettings is the recipe's value that lists the parameters in which a member is meant to differ.
const valueLocalSettings = "local_settings"

// runningSettings is the answer to runningSettingsQuery.
type runningSettings struct {
	// ByName is keyed by names in lower case.
	ByName map[string]runningSetting `json:"settings"`
	// IsComplete is false if PostgreSQL hides some settings from tidal's user.
	IsComplete bool `json:"complete"`
}

// runningSetting is a row of pg_settings.
type runningSetting struct {
	Value         string   `json:"setting"`
	Unit          string   `json:"unit"`
	Type          string   `json:"vartype"`
	Minimum       string   `json:"min_val"`
	Maximum       string   `json:"max_val"`
	Choices       []string `json:"enumvals"`
	Source        string   `json:"source"`
	File          string   `json:"sourcefile"`
	AwaitsRestart bool     `json:"pending_restart"`
}

// runningSettingsQuery selects the runningSettings. Any user may run it.
const runningSettingsQuery = `select json_build_object(
	'complete', pg_has_role('pg_read_all_settings', 'usage'),
	'settings', json_object_agg(lower(name), json_strip_nulls(to_json(columns))))
	from pg_settings, lateral (select setting, unit, vartype, min_val, max_val, enumvals, source, sourcefile, pending_restart) columns`

// parameterFindings has a sentence for each parameter that is not in effect.
type parameterFindings struct {
	invalid      []string
	awaitRestart []string
	overridden   []string
	// needRestartInRole has only the names of those that await a restart, and that differ from the value for a replica.
	needRestartInRole []string
	// hidden has only the names of the parameters that tidal's user does not see.
	hidden []string
}

func (f *parameterFindings) describeInvalid() string {
	return "Patroni's configuration is invalid: " + strings.Join(f.invalid, "; ")
}

// compareParameters needs the status of the node.
func (c *cluster) compareParameters(ctx context.Context, n *node) (parameterFindings, error) {
	if err := cmp.Or(n.status.Err, n.checkKnowsRole()); err != nil {
		return parameterFindings{}, err
	}

	config := readPage[dynamicConfig](ctx, c.queries, n.url+"/config")
	if config.Err != nil {
		return parameterFindings{}, config.Err
	}
	running := selectValue[runningSettings](ctx, c.queries, n.server, runningSettingsQuery)
	if running.Err != nil {
		return parameterFindings{}, running.Err
	}

	local := wordsOf(strings.ToLower(c.recipe.Node(n.id).Values[valueLocalSettings]))
	return running.Value.compareInRole(&config.Value, n.configRole(), local), nil
}

// compareInRole also finds the invalid values of the other roles, which the member would meet at a switchover.
func (r *runningSettings) compareInRole(config *dynamicConfig, role configRole, local []string) parameterFindings {
	found := r.compareWith(config, role, local)
	if role == roleless {
		return found
	}

	for _, anyRole := range allConfigRoles() {
		for _, invalid := range slices.Concat(r.compareWith(config, anyRole, local).invalid, r.findIgnored(config, anyRole)) {
			if !slices.Contains(found.invalid, invalid) {
				found.invalid = append(found.invalid, invalid)
			}
		}
	}
	return found
}

// findIgnored describes the parameters that have no effect in the key of a role, and whose value is not in effect anyway.
func (r *runningSettings) findIgnored(config *dynamicConfig, role configRole) []string {
	written := config.PostgreSQL.writtenFor(role)

	var ignored []string
	for _, name := range slices.Sorted(maps.Keys(written)) {
		configured := written[name]
		running, isShown := r.ByName[name]
		if !isShown || !configured.isSet() || !isSameInAllRoles(name) || config.isDecidedByPatroni(name) {
			continue
		}
		if isInEffect, err := running.equals(name, configured.text()); err != nil || !isInEffect {
			ignored = append(ignored, fmt.Sprintf("parameters_%s has %s, which Patroni takes only from parameters", role, name))
		}
	}
	return ignored
}

func (r *runningSettings) compareWith(config *dynamicConfig, role configRole, local []string) parameterFindings {
	parameters := config.PostgreSQL.parametersFor(role)

	var found parameterFindings
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		configured := parameters[name]
		if !configured.isSet() || slices.Contains(local, name) || config.isDecidedByPatroni(name) {
			continue
		}

		running, isShown := r.ByName[name]
		switch {
		case isShown:
			found.judge(name, configured.text(), &running)
		case strings.Contains(name, "."): // PostgreSQL shows the setting of an extension only once that is loaded.
		case r.IsComplete:
			found.invalid = append(found.invalid, "this version of PostgreSQL has no setting "+name)
		default:
			found.hidden = append(found.hidden, name)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(r.ByName)) {
		if r.ByName[name].AwaitsRestart && role != roleless && config.PostgreSQL.differsByRole(name, role, roleReplica) {
			found.needRestartInRole = append(found.needRestartInRole, name)
		}
	}
	return found
}

// isDecidedByPatroni reports whether Patroni ignores or replaces a parameter, as its config.py shows.
func (c *dynamicConfig) isDecidedByPatroni(name string) bool {
	replaced := []string{
		"listen_addresses", "port", "cluster_name", "hot_standby", "wal_keep_segments", "hba_file", "ident_file",
		"primary_conninfo", "primary_slot_name", "restore_command", "archive_cleanup_command", "promote_trigger_file",
	}
	switch name {
	case "synchronous_standby_names":
		return c.isSynchronous()
	case "hot_standby_feedback": // Logical slots need it.
		return len(c.Slots) > 0
	}

	isOfRecovery := strings.HasPrefix(name, "recovery_target") || name == "recovery_end_command" || name == "recovery_min_apply_delay"
	return isOfRecovery || slices.Contains(replaced, name)
}

func (f *parameterFindings) judge(name, configured string, running *runningSetting) {
	isInEffect, err := running.equals(name, configured)
	if err != nil {
		f.invalid = append(f.invalid, fmt.Sprintf("%s is %q, %v", name, configured, err))
		return
	}
	if isInEffect || !running.showsValueOfServer(name) {
		return
	}

	// A text may hold a password, as archive_command often does.
	difference := name + " differs from Patroni's configuration"
	if running.Type != "string" {
		difference = fmt.Sprintf("%s is %s instead of %s", name, running.readableValue(), configured)
	}

	switch {
	case running.AwaitsRestart || running.Source == "command line":
		f.awaitRestart = append(f.awaitRestart, difference)
	case strings.HasSuffix(running.File, "postgresql.auto.conf"):
		f.overridden = append(f.overridden, difference+", because of an ALTER SYSTEM")
	default:
		f.overridden = append(f.overridden, difference)
	}
}

// showsValueOfServer is false if the value belongs to tidal's session, or if PostgreSQL has worked it out itself, as for
// wal_buffers = -1.
func (r *runningSetting) showsValueOfServer(name string) bool {
	isFromServer := slices.Contains([]string{"default", "environment variable", "configuration file", "command line"}, r.Source)
	isOfSocket := strings.HasPrefix(name, "tcp_")
	isRewritten := name == "datestyle" || name == "client_encoding" || r.Value == "(disabled)"

	return isFromServer && !isOfSocket && !isRewritten
}
