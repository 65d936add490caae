package roll

import "slices"

// nextSet chooses the nodes that stop together next. It takes the first node of order, and adds
// further nodes that the checks allow to be down with it, until the set has the size most.
func nextSet(v *View, order []string, most int, question func(nodes []string) Question) []string {
	set := order[:1:1]
	for _, id := range order[1:] {
		if len(set) >= most {
			break
		}
		// A leader must not hand over to a node that stops with it.
		if v.handsOver(id) != v.handsOver(set[0]) {
			continue
		}
		if more := append(slices.Clone(set), id); len(Blocked(Checks(v, question(more)))) == 0 {
			set = more
		}
	}
	return set
}

// handsOver reports whether a drain command will move the leadership of a generic node.
func (v *View) handsOver(id string) bool {
	n, ok := v.Node(id)
	return ok && n.Leads && n.MetaVoter
}

// sets divides nodes in rolling order into the sets that stop together.
func (p *Plan) sets(v *View, order []string) [][]string {
	var out [][]string
	for rest := slices.Clone(order); len(rest) > 0; {
		most := p.Options.MaxUnavailable
		if n := p.Options.PauseAfter; n > 0 {
			planned := len(order) - len(rest)
			untilNextPause := n - planned%n
			most = min(most, untilNextPause)
		}
		set := slices.Clone(nextSet(v, rest, most, p.question))
		out = append(out, set)
		rest = slices.DeleteFunc(rest, func(id string) bool { return slices.Contains(set, id) })
	}
	return out
}

// StopsWith returns the other nodes that the plan allows to be down together with a node. A plan
// of a release before 0.3.0 has no sets, and allows all.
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

// batch returns the nodes to stop next. These are the first node in rolling order, and those nodes
// of its set in the plan that the checks currently allow to be down with it.
func (r *Runner) batch(v *View, rest []string, most int) []string {
	order := Order(v, rest)
	first := order[0]
	planned := r.Plan.StopsWith(order[0])
	order = slices.DeleteFunc(order, func(id string) bool { return id != first && !slices.Contains(planned, id) })
	return nextSet(v, order, most, r.question)
}
