package plans

import (
	"slices"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
)

// nextSet chooses the nodes that stop together next. It takes the first node in order, and adds
// each later node if the checks allow the larger set to be down at once. The parameter most limits
// the size of the set.
func nextSet(v *clusterview.View, order []string, most int, question func(nodes []string) checks.Question) []string {
	set := order[:1:1]
	for _, id := range order[1:] {
		if len(set) >= most {
			break
		}
		// Keep leaders and other nodes in separate sets, so that a leader cannot hand its
		// leadership to a node that stops with it.
		if handsOver(v, id) != handsOver(v, set[0]) {
			continue
		}
		if more := append(slices.Clone(set), id); len(checks.Blocked(checks.BeforeStop(v, question(more)))) == 0 {
			set = more
		}
	}
	return set
}

// handsOver reports whether the given node is a leader in a generic cluster, and has a drain
// command that moves its leadership to another node.
func handsOver(v *clusterview.View, id string) bool {
	n, ok := v.Node(id)
	return ok && n.Leads && n.MetaVoter
}

// sets divides the nodes into the sets that stop together. order lists the nodes in rolling order.
func (p *Plan) sets(v *clusterview.View, order []string) [][]string {
	if p.HasSharedMachines() {
		return p.setsByMachine(order)
	}

	var out [][]string
	for rest := slices.Clone(order); len(rest) > 0; {
		most := p.Options.MaxUnavailable
		if n := p.Options.PauseAfter; n > 0 {
			planned := len(order) - len(rest)
			untilNextPause := n - planned%n
			most = min(most, untilNextPause)
		}
		set := slices.Clone(nextSet(v, rest, most, p.Question))
		out = append(out, set)
		rest = slices.DeleteFunc(rest, func(id string) bool { return slices.Contains(set, id) })
	}
	return out
}

// StopsWith returns the other nodes that may be down at the same time as the given node, according
// to the plan.
func (p *Plan) StopsWith(id string) []string {
	at := slices.IndexFunc(p.Nodes, func(n Planned) bool { return n.Node == id && n.Skip == "" })
	if at < 0 {
		return nil
	}
	var out []string
	for _, n := range p.Nodes {
		isInSameSet := n.Skip == "" && n.Set == p.Nodes[at].Set
		if isInSameSet && n.Node != id {
			out = append(out, n.Node)
		}
	}
	return out
}

// Batch returns the nodes of rest that are stopped next. It begins with the first node in rolling
// order. It then adds the nodes that the plan has put in the same set, as far as the checks allow
// that now. The parameter most limits the size of the batch.
func (p *Plan) Batch(v *clusterview.View, rest []string, most int, question func(nodes []string) checks.Question) []string {
	order := Order(v, rest)
	first := order[0]
	if p.HasSharedMachines() {
		return p.NodesOnMachineOf(first)
	}

	planned := p.StopsWith(order[0])
	order = slices.DeleteFunc(order, func(id string) bool { return id != first && !slices.Contains(planned, id) })
	return nextSet(v, order, most, question)
}

// The rest of this file deals with a machine that has several nodes of one cluster, such as a primary and a
// replica of two shards of Valkey. Its reboot stops them all. The first of them in the plan takes the
// usual steps, which include the patch and the reboot. The others are its companions.

// HasSharedMachines reports whether the roll reboots such a machine.
func (p *Plan) HasSharedMachines() bool {
	return slices.ContainsFunc(p.Nodes, func(n Planned) bool { return n.Machine != "" && n.Skip == "" })
}

// NodesOnMachineOf returns the given node and those that a reboot of its machine stops too, in the order of
// the plan.
func (p *Plan) NodesOnMachineOf(id string) []string {
	shared := p.PlannedNode(id).Machine
	if shared == "" {
		return []string{id}
	}

	var ids []string
	for _, n := range p.Nodes {
		if n.Machine == shared {
			ids = append(ids, n.Node)
		}
	}
	return ids
}

// IsFirstOnMachine reports whether the roll reboots the node's machine in the name of that node. That is so
// for every node that has a machine of its own.
func (p *Plan) IsFirstOnMachine(id string) bool { return p.NodesOnMachineOf(id)[0] == id }

// setsByMachine returns one set for each machine. order lists the nodes in rolling order.
func (p *Plan) setsByMachine(order []string) [][]string {
	var sets [][]string
	isPlaced := map[string]bool{}
	for _, id := range order {
		if isPlaced[id] {
			continue
		}
		set := p.NodesOnMachineOf(id)
		for _, placed := range set {
			isPlaced[placed] = true
		}
		sets = append(sets, set)
	}
	return sets
}
