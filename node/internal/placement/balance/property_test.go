package balance_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/balance"
	"tidal/node/internal/state/meta"
)

const propertySeeds = 150

// randomCluster returns up to 9 nodes in up to 4 zones, some of them empty, with up to 40 tables
// of 1 to 5 replicas and very different sizes. A node may be dead, and one leaving.
func randomCluster(t *testing.T, rng *rand.Rand) (c *cluster, replicas int) {
	t.Helper()
	var specs []string
	zones := 1 + rng.IntN(4)
	for i := range 2 + rng.IntN(8) {
		specs = append(specs, fmt.Sprintf("%c/%d", 'a'+i, rng.IntN(zones)))
	}
	founders, filled := 1+rng.IntN(min(5, len(specs))), 1+rng.IntN(len(specs))
	c = newCluster(t, specs[:founders]...)
	c.join(specs[founders:]...)
	spread := []int{1, 4, 20}[rng.IntN(3)]
	for range 1 + rng.IntN(40) {
		var nodes []byte
		for _, i := range rng.Perm(filled)[:min(filled, []int{1, 2, 3, 3, 3, 5}[rng.IntN(6)])] {
			nodes = append(nodes, specs[i][0])
		}
		c.create(1, string(nodes), 1<<(34-rng.IntN(spread)))
		replicas += len(nodes)
	}
	if founders >= 3 && rng.IntN(3) == 0 {
		c.down(specs[rng.IntN(len(specs))][:1], time.Hour)
	}
	if rng.IntN(3) == 0 {
		c.removeIfAccepted(specs[rng.IntN(len(specs))][:1])
	}
	return c, replicas
}

// removeIfAccepted begins a removal unless a node would refuse it. A node asks both the metadata and CheckRemoval. Only the
// latter sees that the repair of a dead node needs the last free place too.
func (c *cluster) removeIfAccepted(node string) {
	before := c.Input
	if c.remove(node) != nil {
		return
	}
	if balance.CheckRemoval(before, c.View) != nil {
		c.must(wire.MetaCommand{Kind: wire.MetaKeepNodes, Nodes: []string{node}})
	}
}

// violation balances a random cluster while moves finish in a random order, and returns the first
// property that does not hold.
func violation(t *testing.T, seed uint64, defect balance.Defect) string {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 0))
	c, replicas := randomCluster(t, rng)
	c.Defect = defect
	sometimes := func() bool { return rng.IntN(3) == 0 }
	if n := c.runWith(2*replicas, sometimes); n > 2*replicas {
		return fmt.Sprintf("no rest after %d copies of %d replicas", n, replicas)
	}
	if why := misplaced(c); why != "" {
		return why
	}
	if planned := balance.Report(&c.Input).Planned; planned > 0 || c.decide() {
		return fmt.Sprintf("a second run moves something; %d tables are planned", planned)
	}
	// Noise may tip a move that was at the margin, but must not keep replicas moving.
	exact, copies := maps.Clone(c.Bytes), 0
	for range 20 {
		for _, table := range c.View.Tables {
			c.Bytes[table.ID] = int64(float64(exact[table.ID]) * (0.99 + 0.02*rng.Float64()))
		}
		copies += c.runWith(replicas, sometimes)
	}
	if copies >= 10 {
		return fmt.Sprintf("20 size estimates that vary by 1 %% caused %d copies", copies)
	}
	return ""
}

// misplaced returns what is wrong with a cluster at rest.
func misplaced(c *cluster) string {
	v, voters, zones := c.View, 0, map[string]int{}
	for _, m := range v.Members {
		if m.Leaving {
			return "the accepted removal of " + m.Node + " has not finished"
		}
		if m.Voter {
			voters++
		}
		if v.Live(m.Node) {
			zones[m.Zone]++
		}
	}
	want := meta.VoterCount(len(v.Members))
	if sizes := slices.Sorted(maps.Values(zones)); len(sizes) == 3 && sizes[1] == 1 { // one zone would have three of five
		want = 3
	}
	if len(v.Leases) == len(v.Members) && voters != want {
		return fmt.Sprintf("%d members have %d voters", len(v.Members), voters)
	}
	for _, t := range v.Tables {
		nodes, used, dead := map[string]bool{}, map[string]bool{}, false
		for _, r := range t.Replicas {
			m, _ := v.Member(r.Node)
			nodes[r.Node], used[m.Zone], dead = true, true, dead || !v.Live(r.Node)
		}
		switch {
		case len(nodes) != t.Wanted || t.Moving():
			return fmt.Sprintf("a table of %d has %v", t.Wanted, t.Replicas)
		case dead && t.Wanted >= 3 && len(v.Leases) >= t.Wanted:
			return fmt.Sprintf("not repaired: %v", t.Replicas)
		case !dead && len(used) < min(len(zones), t.Wanted):
			return fmt.Sprintf("%v use only the zones %v", t.Replicas, slices.Sorted(maps.Keys(used)))
		}
	}
	return ""
}

func TestRandomClustersConverge(t *testing.T) {
	for seed := range tier.Seeds(t, propertySeeds, propertySeeds, 10*propertySeeds) {
		if why := violation(t, seed, balance.NoDefect); why != "" {
			t.Errorf("seed %d: %s", seed, why)
		}
	}
}

// In the cluster of this seed, a dead node and a leaving one compete for the only node that lacks a table.
func TestRemovalThatCouldNeverFinishIsRefused(t *testing.T) {
	if why := violation(t, 899180212, balance.NoDefect); why != "" {
		t.Error(why)
	}
}

func TestPropertiesFindDefects(t *testing.T) {
	tier.SkipWithoutFaults(t)
	for name, defect := range map[string]balance.Defect{"no margin": balance.NoMargin, "moves not counted": balance.MovesNotCounted} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(propertySeeds) {
				if why := violation(t, seed, defect); why != "" {
					t.Logf("seed %d: %s", seed, why)
					return
				}
			}
			t.Error("no seed finds it")
		})
	}
}
