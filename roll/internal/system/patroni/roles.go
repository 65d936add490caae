package patroni

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"tidal/roll/internal/system"
)

// This file has the roles of members, and the parts of the configuration that Patroni 5 applies by role.

// configRole is a suffix of the keys in the configuration, as in parameters_replica.
type configRole string

const (
	// roleless is the role of a member whose Patroni ignores those keys.
	roleless          configRole = ""
	rolePrimary       configRole = "primary"
	roleReplica       configRole = "replica"
	roleStandbyLeader configRole = "standby_leader"
)

func allConfigRoles() []configRole { return []configRole{rolePrimary, roleReplica, roleStandbyLeader} }

// rolesOfStatus is keyed by the words of the page /patroni.
func rolesOfStatus() map[string]configRole {
	return map[string]configRole{
		"primary": rolePrimary, "master": rolePrimary, "promoted": rolePrimary,
		"replica": roleReplica, "demoted": roleReplica,
		"standby_leader": roleStandbyLeader,
	}
}

// checkKnowsRole fails for a role of a newer Patroni, which the rules would otherwise take for that of a replica.
func (n *node) checkKnowsRole() error {
	const complaint = "Patroni gives %s the role %q, which tidal does not know"

	listedRoles := []string{"leader", "promoted", "standby_leader", "replica", "sync_standby", "quorum_standby"}
	if n.entry != nil && !slices.Contains(listedRoles, n.entry.Role) {
		return system.Unknownf(complaint, n.name(), n.entry.Role)
	}
	if _, isKnown := rolesOfStatus()[n.status.Value.Role]; n.isRunning() && !isKnown {
		return system.Unknownf(complaint, n.name(), n.status.Value.Role)
	}
	return nil
}

func (s *snapshot) checkRolesAreKnown(*system.Question) error {
	for _, n := range s.nodes {
		if err := n.checkKnowsRole(); err != nil {
			return err
		}
	}
	return nil
}

// configRoleAs returns the role whose keys the member applies while it has the role of another, or its own.
func (n *node) configRoleAs(model *node) configRole {
	const firstWithRoles = 5
	majorText, _, _ := strings.Cut(n.status.Value.Patroni.Version, ".")
	if major, err := strconv.Atoi(majorText); err == nil && major < firstWithRoles {
		return roleless
	}
	return rolesOfStatus()[model.status.Value.Role]
}

func (n *node) configRole() configRole { return n.configRoleAs(n) }

// postgresConfig is the section postgresql of the page /config.
type postgresConfig struct {
	Parameters                map[string]setting `json:"parameters"`
	ParametersOfPrimary       setting            `json:"parameters_primary"`
	ParametersOfReplica       setting            `json:"parameters_replica"`
	ParametersOfStandbyLeader setting            `json:"parameters_standby_leader"`

	HostRules                setting `json:"pg_hba"`
	HostRulesOfPrimary       setting `json:"pg_hba_primary"`
	HostRulesOfReplica       setting `json:"pg_hba_replica"`
	HostRulesOfStandbyLeader setting `json:"pg_hba_standby_leader"`
}

// writtenFor returns the parameters in the key of a role, by their names in lower case.
func (c *postgresConfig) writtenFor(role configRole) map[string]setting {
	keys := map[configRole]setting{
		rolePrimary: c.ParametersOfPrimary, roleReplica: c.ParametersOfReplica, roleStandbyLeader: c.ParametersOfStandbyLeader,
	}
	key := keys[role]
	return withLowerNames(key.entries())
}

func withLowerNames(parameters map[string]setting) map[string]setting {
	lowered := map[string]setting{}
	for name, value := range parameters {
		lowered[strings.ToLower(name)] = value
	}
	return lowered
}

// isSameInAllRoles reports whether Patroni ignores a parameter in the key of a role. These are its CMDLINE_OPTIONS.
func isSameInAllRoles(name string) bool {
	_, isLimit := sharedMemorySettings()[name]
	return isLimit || slices.Contains([]string{
		"listen_addresses", "port", "cluster_name", "wal_level", "hot_standby", "wal_keep_segments", "wal_keep_size",
		"track_commit_timestamp", "max_replication_slots", "wal_log_hints",
	}, name)
}

// parametersFor returns the parameters that a member gets in a role, by their names in lower case.
func (c *postgresConfig) parametersFor(role configRole) map[string]setting {
	overrides := c.writtenFor(role)
	maps.DeleteFunc(overrides, func(name string, _ setting) bool { return isSameInAllRoles(name) })

	parameters := withLowerNames(c.Parameters)
	maps.Copy(parameters, overrides)
	return parameters
}

// differsByRole reports whether the configuration gives a parameter other values in two roles.
func (c *postgresConfig) differsByRole(name string, one, other configRole) bool {
	ofOne, ofOther := c.parametersFor(one)[name], c.parametersFor(other)[name]
	return ofOne.text() != ofOther.text()
}

// hostRulesWrittenFor returns the key of a role, which replaces all rules of pg_hba. Patroni writes no rules if the
// parameter hba_file is set.
func (c *postgresConfig) hostRulesWrittenFor(role configRole) []string {
	if _, hasOwnFile := c.parametersFor(role)["hba_file"]; hasOwnFile {
		return nil
	}

	keys := map[configRole]setting{
		rolePrimary: c.HostRulesOfPrimary, roleReplica: c.HostRulesOfReplica, roleStandbyLeader: c.HostRulesOfStandbyLeader,
	}
	key := keys[role]
	return key.lines()
}

func (c *postgresConfig) hostRulesDifferByRole(one, other configRole) bool {
	return !slices.Equal(c.hostRulesWrittenFor(one), c.hostRulesWrittenFor(other))
}

// parametersOfFact returns the parameters on which a fact of the kind kindSettings depends.
func parametersOfFact(fact string) []string {
	name, _, _ := strings.Cut(strings.TrimPrefix(fact, "the setting "), " ")
	if name == "archive_command" {
		return []string{name, "archive_library"}
	}
	return []string{name}
}
