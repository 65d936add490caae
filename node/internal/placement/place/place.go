package place

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Candidate is a node that may hold replicas of a new table.
type Candidate struct {
	Node  string
	Zone  string // "" is a zone like any other
	Load  int    // replicas it holds
	State State
}

// State is the fitness of a node for a new replica, the best first.
type State uint8

// The states.
const (
	Serving State = iota
	Draining
	DiskFull
	Down
)

// Choose returns n nodes for a new table's replicas. It prefers the better state, then zone diversity, then low load,
// then the hash order for seed. It fails with api.CodeNotEnoughNodes if there are too few nodes, or if the table would have no
// quorum of nodes that are up.
func Choose(nodes []Candidate, n int, seed string) ([]string, error) {
	if n > len(nodes) {
		return nil, notEnough(nodes, n)
	}
	if down := names(nodes, func(c Candidate) bool { return c.State == Down }); len(down) > 0 && len(nodes)-len(down) <= n/2 {
		return nil, &api.Error{
			Code: api.CodeNotEnoughNodes,
			Message: fmt.Sprintf("no quorum: a table of %d replicas needs %d nodes that are up, and the cluster has %d (down: %s)",
				n, n/2+1, len(nodes)-len(down), strings.Join(down, ", ")),
			Hint: "start those nodes, or ask for fewer replicas",
		}
	}
	left := slices.Clone(nodes)
	inZone := map[string]int{}
	chosen := make([]string, 0, n)
	for range n {
		best := 0
		for i := range left {
			if better(left[i], left[best], inZone, seed) {
				best = i
			}
		}
		chosen = append(chosen, left[best].Node)
		inZone[left[best].Zone]++
		left = slices.Delete(left, best, best+1)
	}
	return chosen, nil
}

func better(a, b Candidate, inZone map[string]int, seed string) bool {
	return cmp.Or(
		cmp.Compare(a.State, b.State),
		cmp.Compare(inZone[a.Zone], inZone[b.Zone]),
		cmp.Compare(a.Load, b.Load),
		cmp.Compare(score(hash(seed), hash(b.Node)), score(hash(seed), hash(a.Node))),
		cmp.Compare(a.Node, b.Node),
	) < 0
}

func notEnough(nodes []Candidate, n int) error {
	have := "none"
	if len(nodes) > 0 {
		have = fmt.Sprintf("%d (%s)", len(nodes), strings.Join(names(nodes, func(Candidate) bool { return true }), ", "))
	}
	return &api.Error{
		Code:    api.CodeNotEnoughNodes,
		Message: fmt.Sprintf("%d replicas need %d nodes that are not leaving, and the cluster has %s", n, n, have),
		Hint:    "add nodes, or ask for fewer replicas",
	}
}

// names returns the sorted ids of the matching nodes.
func names(nodes []Candidate, match func(Candidate) bool) []string {
	var out []string
	for _, c := range nodes {
		if match(c) {
			out = append(out, c.Node)
		}
	}
	slices.Sort(out)
	return out
}

// Input is the data from which ownership is computed.
type Input struct {
	Nodes  []string // with a live lease that is not draining
	Tables []Table
}

// Table is a table with its candidate owners.
type Table struct {
	ID      api.TableID
	Holders []string // nodes with a caught-up voter, live or not
}

// Owners returns the preferred owner of each table that has a live holder. A table goes to its highest-ranked holder
// below the bound, which is the number of tables per holding node, rounded up. If all holders have reached the bound,
// the least loaded one gets the table. The result does not depend on the input's order.
func Owners(in Input) map[api.TableID]string {
	nodes := map[string]*load{}
	for _, n := range in.Nodes {
		nodes[n] = &load{node: n, hash: hash(n)}
	}
	tables := slices.Clone(in.Tables)
	slices.SortFunc(tables, func(a, b Table) int { return cmp.Compare(a.ID, b.ID) })
	holding := 0
	held := 0
	for _, t := range tables {
		live := false
		for _, h := range t.Holders {
			n := nodes[h]
			if n == nil {
				continue
			}
			live = true
			if !n.holds {
				n.holds = true
				holding++
			}
		}
		if live {
			held++
		}
	}
	owners := make(map[api.TableID]string, held)
	if held == 0 {
		return owners
	}
	bound := (held + holding - 1) / holding
	for _, t := range tables {
		if n := pick(t, nodes, bound); n != nil {
			n.owned++
			owners[t.ID] = n.node
		}
	}
	return owners
}

// load tracks a node's tables during assignment.
type load struct {
	node  string
	hash  uint64
	holds bool
	owned int
}

// pick returns the live holder that should own t, or nil if there is none.
func pick(t Table, nodes map[string]*load, bound int) *load {
	var best *load
	for _, h := range t.Holders {
		if n := nodes[h]; n != nil && (best == nil || before(t.ID, n, best, bound)) {
			best = n
		}
	}
	return best
}

// before reports whether a is a better owner than b. Nodes below the bound come first, ordered by preference; the rest
// are ordered by load.
func before(id api.TableID, a, b *load, bound int) bool {
	aRoom := a.owned < bound
	bRoom := b.owned < bound
	switch {
	case aRoom != bRoom:
		return aRoom
	case !aRoom && a.owned != b.owned:
		return a.owned < b.owned
	}
	x := score(uint64(id), a.hash)
	y := score(uint64(id), b.hash)
	return x > y || (x == y && a.node < b.node)
}

// Preference returns a table's rendezvous score for a node. The highest score wins among nodes below the bound.
func Preference(id api.TableID, node string) uint64 { return score(uint64(id), hash(node)) }

// score is the rendezvous hash. It must never change, because nodes of different releases have to agree on it.
func score(seed, node uint64) uint64 { return mix(mix(seed) ^ node) }

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// hash is FNV-1a of 64 bits.
func hash(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}

// WantTable sets the record and the goal of a table's group.
func (g *Group) WantTable(t *wire.Table) {
	g.RecordedAt = t.Settled
	for _, r := range t.Replicas {
		g.Record = append(g.Record, Replica{ID: r.ID, Voter: r.Voter, Leaving: r.Leaving})
		if !r.Leaving {
			g.WantVoters = append(g.WantVoters, r.ID)
		}
	}
}

// WantMembers sets the record and the goal of the meta group. Members that do not vote are
// learners.
func (g *Group) WantMembers(members []wire.Member) {
	for _, m := range members {
		if m.Promoting || m.Demoting {
			g.Record = append(g.Record, Replica{ID: m.Replica, Voter: m.Demoting})
		}
		if m.WillVote() {
			g.WantVoters = append(g.WantVoters, m.Replica)
		} else {
			g.WantLearners = append(g.WantLearners, m.Replica)
		}
	}
}

// Reached reports whether the group has settled on its goal.
func (g *Group) Reached() bool {
	same := func(a, b []uint64) bool {
		return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
	}
	return g.Settled && same(g.Voters, g.WantVoters) && same(g.Learners, g.WantLearners)
}
