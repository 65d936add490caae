package recipe

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/internal/system/etcd"
	"tidal/roll/internal/system/nats"
	"tidal/roll/internal/system/patroni"
	"tidal/roll/internal/system/valkey"
	"tidal/roll/plans"
	"tidal/roll/profile/systems"
)

// This file completes a recipe from its built-in profile. built_in.go runs the parts that it adds.

// These defaults replace the usual ones in a recipe with a profile. A database may need minutes to stop,
// and its clients wait for some seconds while the leadership moves.
const (
	profileLimit       = "5m"
	profileCanaryLimit = "10s"
)

// profilesByName has the rules for each of systems.Names.
func profilesByName() map[string]system.Profile {
	return map[string]system.Profile{
		systems.Etcd:    etcd.Profile(),
		systems.NATS:    nats.Profile(),
		systems.Patroni: patroni.Profile(),
		systems.Valkey:  valkey.Profile(),
	}
}

// withProfileDefaults looks up the profile of s, and returns a copy of s with that profile's defaults.
// Without a profile it returns s.
func (p *problems) withProfileDefaults(c *Config, s *Settings) *Settings {
	if s.Profile == "" {
		return s
	}
	c.profileName = strings.ToLower(s.Profile)
	profile, exists := profilesByName()[c.profileName]
	if !exists {
		known := strings.Join(systems.Names(), ", ")
		p.add("profile", fmt.Errorf("is %q: want one of %s", s.Profile, known))
		return s
	}
	c.profile = &profile

	completed := *s
	completed.Quorum = cmp.Or(s.Quorum, profile.Quorum)
	c.quorumIsMajority = completed.Quorum == 0
	completed.Limit = cmp.Or(s.Limit, profileLimit)
	completed.Values = map[string]any{}
	for key, value := range profile.Values {
		completed.Values[key] = value
	}
	maps.Copy(completed.Values, s.Values)

	var canary CanarySettings
	if s.Canary != nil {
		canary = *s.Canary
	}
	canary.Every = cmp.Or(canary.Every, profile.CanaryEvery.String())
	canary.Limit = cmp.Or(canary.Limit, profileCanaryLimit)
	completed.Canary = &canary
	return &completed
}

// profileValues checks that the profile can work with the values of each node.
func (p *problems) profileValues(c *Config) {
	valuesAreResolved := len(p.all) == 0
	if c.profile == nil || !valuesAreResolved {
		return
	}
	p.checkForEachNode("", c, nil, func(vars map[string]string) error {
		if _, isSet := vars[valueCheckMemberPorts]; isSet {
			if err := system.CheckBoolean(valueCheckMemberPorts, vars); err != nil {
				return err
			}
		}

		values := maps.Clone(vars)
		values["url"] = c.secrets.replace(vars["url"], func(string) string { return "0" })
		return cmp.Or(c.profile.CheckValues(values), system.CheckHandoverLimit(values))
	})
}

// addBuiltInParts lets the profile answer each probe and run each command that the recipe leaves out. The
// probe "safe" is no such part, because the profile is asked even if the recipe has one.
func (c *Config) addBuiltInParts() {
	if c.profile == nil {
		return
	}
	if c.lag.empty() {
		c.lagUnit = c.profile.LagUnit
	}
	probes := []*Probe{&c.incarnation, &c.ready, &c.version, &c.leader, &c.lag}
	namesGroups := slices.ContainsFunc(c.members, func(m member) bool { return m.group != "" })
	if c.profile.HasGroups && !namesGroups {
		probes = append(probes, &c.group)
	}
	for _, probe := range probes {
		probe.builtIn = probe.empty()
	}

	// A drain that ends the process is only a way to stop the node, so the handover comes before it.
	c.handsOver = c.drain.empty() || c.drainStops
	c.canary.builtIn = c.canary.empty()
}

// NormalVersion returns a version in the form in which the nodes report it. For example, the profile
// for Patroni turns 150018 into 15.18.
func (c *Config) NormalVersion(text string) string {
	if !c.version.builtIn || c.profile.Version == nil {
		return text
	}
	return c.profile.Version(text)
}

// profileNotes says in words what the profile will do during the roll of a plan.
func (c *Config) profileNotes(p *plans.Plan) []string {
	restartsInPlace := slices.ContainsFunc(p.Outages, func(outage plans.Harm) bool { return outage.Subject == system.InPlaceSubject })
	var leaders []string
	for _, n := range p.Nodes {
		if c.handsOver && !restartsInPlace && n.Skip == "" && n.Role == clusterview.RoleLeader {
			leaders = append(leaders, n.Node)
		}
	}

	var notes []string
	if len(leaders) == 1 {
		notes = append(notes, fmt.Sprintf("Node %s leads, so it stops only after %s.", leaders[0], c.profile.Handover))
	}
	if len(leaders) == 1 && len(c.poolers) > 0 {
		notes = append(notes, c.holdNote())
	}
	if len(leaders) > 1 {
		notes = append(notes, fmt.Sprintf("Nodes %s lead, so each stops only after %s.", strings.Join(leaders, ", "), c.profile.Handover))
	}
	if slices.ContainsFunc(p.Nodes, func(n plans.Planned) bool { return n.Machine != "" }) {
		notes = append(notes, "Each machine reboots once for all its nodes. Afterwards, those that lead now take over again.")
	}
	if c.canary.builtIn {
		notes = append(notes, "Throughout the roll, a canary "+c.builtInCanaryText()+".")
	}
	return notes
}

// PoolerHosts returns the machines of the poolers that hold their clients during a handover.
func (c *Config) PoolerHosts() []string {
	var hosts []string
	for _, address := range c.poolers {
		hosts = append(hosts, address.Host)
	}
	return hosts
}

func (c *Config) builtInCanaryText() string { return c.profile.Canary(c.members[0].vars) }

// awaitsHandover reports whether a roll must wait until a drained node no longer leads.
func (c *Config) awaitsHandover() bool {
	if c.leader.empty() {
		return false
	}
	if c.handsOver {
		return !c.profile.HandoverIsPartial
	}
	return !c.drain.empty() && !c.drainStops
}

// quorumAmong returns the number of nodes that must be ready. For example, three voters and a learner need two.
func (c *Config) quorumAmong(nodes []clusterview.Node) int {
	if !c.quorumIsMajority {
		return c.quorum
	}

	counted := slices.DeleteFunc(slices.Clone(nodes), func(n clusterview.Node) bool { return n.OutsideQuorum })
	return len(counted)/2 + 1
}
