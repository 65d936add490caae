package damaged

// This file turns a seed into clusters and cases, and runs each as a subtest.

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

const (
	// noDamage is the name of the case in which the cluster stays healthy.
	noDamage = "healthy"

	// mostDamagesPerCluster is a compromise. More clusters try more layouts, but each takes time to start.
	mostDamagesPerCluster = 5
)

// Table holds the layouts and the damages of one version of a system.
type Table[Layout any, Cluster Servers] struct {
	DrawLayout func(random *rand.Rand) Layout
	Start      func(t *testing.T, layout Layout) Cluster
	Damages    []Damage[Layout, Cluster]
}

// Damage is one way to damage a cluster.
type Damage[Layout, Cluster any] struct {
	Name string

	// Needs reports whether a layout has what the damage needs. If it is nil, every layout does.
	Needs func(layout Layout) bool

	// Inflict returns once the damage has taken effect. Its repair need not start or thaw any node, or mend the recipe,
	// because that is done after every case.
	Inflict func(cluster Cluster, t *testing.T, random *rand.Rand) (repair func())

	ExpectedRoll expectedRoll
}

// Fits reports whether a layout has what the damage needs.
func (d Damage[Layout, Cluster]) Fits(layout Layout) bool {
	return d.Needs == nil || d.Needs(layout)
}

// NothingToRepair is the repair of a damage that only stops or freezes nodes, or changes the recipe.
func NothingToRepair() {}

// DrawnCluster is a layout with the cases that run on it, one after another.
type DrawnCluster[Layout any] struct {
	layout Layout
	cases  []Case
}

// Case is one damage with its circumstances.
type Case struct {
	DamageName           string
	IsUnderWrites        bool
	PrefersDangerousNode bool

	// detailSeed decides the rest, such as the damaged node. So a case draws the same when it runs alone.
	detailSeed uint64
}

// CheckDrawnClusters holds the built-in profile to all rules, on all clusters of all seeds.
func CheckDrawnClusters[Layout any, Cluster Servers](t *testing.T, hazards Table[Layout, Cluster]) {
	t.Helper()

	for seed := range tier.Seeds(t, 1, 1, 4) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			for index, drawn := range hazards.DrawClusters(seed) {
				t.Run(fmt.Sprintf("cluster-%d", index+1), func(t *testing.T) {
					hazards.CheckCluster(t, drawn)
				})
			}
		})
	}
}

// CheckCluster starts a drawn cluster, and runs each of its cases as a subtest.
func (h Table[Layout, Cluster]) CheckCluster(t *testing.T, drawn DrawnCluster[Layout]) {
	t.Helper()
	t.Logf("layout: %+v", drawn.layout)

	cluster := h.Start(t, drawn.layout)
	judge := NewJudge(t, cluster, rig.Binary(t))

	for index, current := range drawn.cases {
		hasPassed := t.Run(current.DamageName, func(t *testing.T) {
			t.Logf("case: %+v", current)

			if err := judge.CheckCase(t, current, h.BindDamage(t, current, cluster)); err != nil {
				t.Fatal(err)
			}
		})

		if !hasPassed {
			t.Fatalf("the cluster may be beyond repair, so these cases do not run: %+v", drawn.cases[index+1:])
		}
	}
}

// DrawClusters shuffles the damages, and draws clusters until each damage has one that it fits.
func (h Table[Layout, Cluster]) DrawClusters(seed uint64) []DrawnCluster[Layout] {
	random := rand.New(rand.NewPCG(seed, 0))
	waiting := ShuffledCopy(random, h.Damages)

	var clusters []DrawnCluster[Layout]
	for len(waiting) > 0 {
		layout := h.DrawLayout(random)
		if !waiting[0].Fits(layout) {
			continue
		}

		var cases []Case
		var leftOver []Damage[Layout, Cluster]
		for _, damage := range waiting {
			hasRoom := len(cases) < mostDamagesPerCluster
			if hasRoom && damage.Fits(layout) {
				cases = append(cases, drawCase(random, damage.Name))
			} else {
				leftOver = append(leftOver, damage)
			}
		}
		waiting = leftOver

		cases = append(cases, drawCase(random, noDamage))
		clusters = append(clusters, DrawnCluster[Layout]{layout: layout, cases: ShuffledCopy(random, cases)})
	}

	return clusters
}

func drawCase(random *rand.Rand, damageName string) Case {
	return Case{
		DamageName:           damageName,
		IsUnderWrites:        DrawOneOf(random, true, true, false),
		PrefersDangerousNode: DrawOneOf(random, true, true, true, false),
		detailSeed:           random.Uint64(),
	}
}

// BindDamage returns the damage of a case, ready to be inflicted on a cluster.
func (h Table[Layout, Cluster]) BindDamage(t *testing.T, drawn Case, cluster Cluster) BoundDamage {
	t.Helper()

	if drawn.DamageName == noDamage {
		return BoundDamage{inflict: func(*rand.Rand) func() { return NothingToRepair }}
	}

	for _, damage := range h.Damages {
		if damage.Name == drawn.DamageName {
			inflict := func(random *rand.Rand) func() { return damage.Inflict(cluster, t, random) }
			return BoundDamage{inflict: inflict, expectedRoll: damage.ExpectedRoll}
		}
	}

	t.Fatalf("there is no damage %q", drawn.DamageName)
	return BoundDamage{}
}

// DrawOneOf returns one of the choices. A choice that is given twice is twice as likely.
func DrawOneOf[Choice any](random *rand.Rand, choices ...Choice) Choice {
	return choices[random.IntN(len(choices))]
}

// ShuffledCopy returns the items in a drawn order.
func ShuffledCopy[Item any](random *rand.Rand, items []Item) []Item {
	shuffled := slices.Clone(items)
	random.Shuffle(len(shuffled), func(first, second int) {
		shuffled[first], shuffled[second] = shuffled[second], shuffled[first]
	})

	return shuffled
}
