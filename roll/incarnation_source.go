package roll

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// incarnationSource records how the incarnations in a node's journal entry were read. Two different incarnations
// prove a restart only if they have the same source. It holds hashes, because an address may have a password.
type incarnationSource struct {
	Address map[string]string `json:"address,omitempty"`
	Probe   string            `json:"probe"`
	// PlanLacksWitness is that field of the incarnationSources of the run that wrote the entry.
	PlanLacksWitness bool `json:"plan_lacks_witness,omitempty"`
}

// incarnationSources tells how a run reads the incarnations of its nodes.
type incarnationSources struct {
	// sourceOf is Capabilities.IncarnationSource. It is nil if the cluster has no recipe.
	sourceOf func(node string) (address map[string]string, probe string)
	plan     *Plan
	// planLacksWitness is set if no node gave the plan's answer to the recipe's own probe when this run resumed the
	// roll. It does not change once the run works on nodes.
	planLacksWitness bool
}

// hasOwnProbe reports whether a node's incarnation comes from a probe of the recipe, and not from built-in code.
func (s incarnationSources) hasOwnProbe(id string) bool {
	if s.sourceOf == nil {
		return false
	}
	_, probe := s.sourceOf(id)
	return probe != ""
}

// current returns the source of a node's incarnation in this run, or nil if the cluster has no recipe.
func (s incarnationSources) current(id string) *incarnationSource {
	if s.sourceOf == nil {
		return nil
	}

	address, probe := s.sourceOf(id)
	source := &incarnationSource{Address: map[string]string{}, Probe: shortHash(probe), PlanLacksWitness: s.planLacksWitness}
	for key, value := range address {
		source.Address[key] = shortHash(value)
	}
	return source
}

func shortHash(text string) string { return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text))) }

// hasOtherAddress reports whether a value of the address has changed. One that was only added or removed, such as
// the path of a file for a new probe, does not move the node.
func (s *incarnationSource) hasOtherAddress(now *incarnationSource) bool {
	for key, before := range s.Address {
		if value, isSet := now.Address[key]; isSet && value != before {
			return true
		}
	}
	return false
}

// probeDiffersFromPlan reports whether a node's incarnation comes from another probe than when the plan was made.
func (s incarnationSources) probeDiffersFromPlan(id string) bool {
	if s.sourceOf == nil {
		return false
	}

	plannedProbe := ""
	for _, command := range s.plan.Commands {
		if command.Node == id && command.What == "incarnation" {
			plannedProbe = command.Command
		}
	}
	_, probe := s.sourceOf(id)
	isNewlyBuiltIn := probe == "" && s.plan.Profile == ""
	return probe != plannedProbe || isNewlyBuiltIn
}

// hasRestartedSincePlan reports whether an incarnation proves that a node has restarted since the plan was made.
// source says how the incarnation was read, and may be nil.
func (s incarnationSources) hasRestartedSincePlan(id, incarnation string, source *incarnationSource) bool {
	if source != nil && source.PlanLacksWitness {
		return false
	}

	listsProbes := s.plan.PartOf == nil // The plan of a neighbour's part has no commands.
	if listsProbes && s.probeDiffersFromPlan(id) {
		return false
	}
	return !isSameIncarnation(s.plan.plannedNode(id).Incarnation, incarnation)
}

// plannedNode returns a node of the plan, or the zero value if the plan lacks it.
func (p *Plan) plannedNode(id string) Planned {
	at := slices.IndexFunc(p.Nodes, func(n Planned) bool { return n.Node == id })
	if at < 0 {
		return Planned{}
	}
	return p.Nodes[at]
}

// isSameIncarnation also recognises two spellings of a number. For example, etcd's metrics show the start time
// 1.79909169504e+09, which the built-in profile reports as 1799091695.04.
func isSameIncarnation(a, b string) bool {
	if a == b {
		return true
	}

	// Long integers are compared as text, because a float would round their last digits away.
	hasExponent := strings.Contains(a, "e+") || strings.Contains(b, "e+")
	numberA, errA := strconv.ParseFloat(a, 64)
	numberB, errB := strconv.ParseFloat(b, 64)
	return hasExponent && errA == nil && errB == nil && numberA == numberB
}
