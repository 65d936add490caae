package monitor

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/escape"
	"tidal/roll/contexts"
	"tidal/roll/recipe/probed"
)

// Unlisted describes a member that a recipe lacks, in words for the operator.
type Unlisted struct {
	// Member names it, such as "the member d at 10.0.0.4:2379".
	Member string
	// Host is empty if the system does not tell it.
	Host string
	// Advice says how to add it to the recipe, and ends with the line that does so.
	Advice string
}

// Warning returns one sentence with the member, the consequence and the advice.
func (u Unlisted) Warning() string {
	return "the recipe lacks " + u.Member + ", so tidal neither restarts it nor renews its certificates; " + u.Advice
}

// UnlistedWarnings returns a warning for each member that the recipe of t lacks.
func UnlistedWarnings(t contexts.Target, members []probed.Member) []string {
	var warnings []string
	for _, unlisted := range DescribeUnlisted(t, members) {
		warnings = append(warnings, unlisted.Warning())
	}
	return warnings
}

// DescribeUnlisted describes the members that the recipe of t lacks, in their order.
func DescribeUnlisted(t contexts.Target, members []probed.Member) []Unlisted {
	takenIDs := slices.Collect(maps.Keys(t.Nodes))

	var described []Unlisted
	for _, member := range members {
		id := freeNodeID(member, takenIDs)
		takenIDs = append(takenIDs, id)
		described = append(described, Unlisted{Member: escape.Controls(memberText(member)), Host: member.Host, Advice: adviceFor(t, id, member)})
	}
	return described
}

func memberText(member probed.Member) string {
	text := strings.TrimSpace("the member " + member.Name)
	switch {
	case member.Host == "":
		return text + ", whose host is unknown"
	case member.Port == "":
		return text + " at " + member.Host
	}
	return text + " at " + net.JoinHostPort(member.Host, member.Port)
}

// freeNodeID makes a valid id from the member's name, or else numbers the member.
func freeNodeID(member probed.Member, takenIDs []string) string {
	id := regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(member.Name), "-")
	for number := len(takenIDs) + 1; api.CheckNode(id) != nil || slices.Contains(takenIDs, id); number++ {
		id = fmt.Sprintf("node-%d", number)
	}
	return id
}

// adviceFor gives the line for a member. What the system does not tell is in capitals there, for the operator to fill in.
func adviceFor(t contexts.Target, id string, member probed.Member) string {
	values := map[string]string{}
	for _, key := range keysOfAllNodes(t) {
		values[key] = strings.ToUpper(key)
	}
	if member.Port != "" {
		values["port"] = member.Port
	}
	delete(values, "host")

	pairs := []string{fmt.Sprintf("host = %q", cmp.Or(member.Host, "HOST"))}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		pairs = append(pairs, fmt.Sprintf("%s = %q", key, values[key]))
	}
	return fmt.Sprintf("add this line under [clusters.%s.nodes] in the operator's file: %s = { %s }", t.Name, id, strings.Join(pairs, ", "))
}

// keysOfAllNodes returns the keys that every node of the recipe sets, so that a new one needs them too.
func keysOfAllNodes(t contexts.Target) []string {
	nodesByKey := map[string]int{}
	for _, keys := range t.Nodes {
		for key := range keys {
			nodesByKey[key]++
		}
	}
	maps.DeleteFunc(nodesByKey, func(_ string, nodes int) bool { return nodes < len(t.Nodes) })
	return slices.Collect(maps.Keys(nodesByKey))
}
