package cluster_test

import (
	"maps"
	"testing"
	"time"

	"tidal/node/api"
)

const zonedTables = 6

// inZones runs f on the nodes a, b and c in three zones, once they own some tables as a list of zones asks.
func inZones(t *testing.T, zones [3]string, preferred api.Zones, f func(b *harness)) {
	t.Helper()
	inBubble(t, func(b *harness) {
		for i, id := range b.ids {
			b.nodes[id].zone = zones[i]
		}
		b.up()
		b.create(zonedTables)
		b.prefer(preferred)
		f(b)
	})
}

func (b *harness) prefer(zones api.Zones) {
	b.Helper()
	_, err := b.at("a").admin.SetDefaults(b.Context(), api.DefaultsChange{PreferredZones: &zones})
	b.check(err)
}

// awaitOwners waits until node c sees so many tables at each owner.
func (b *harness) awaitOwners(patience time.Duration, want map[string]int) {
	b.Helper()
	b.within(patience, "the owners change", func() bool { return maps.Equal(b.at("c").owners(), want) })
}

func TestTablesSpreadOverTheFirstZoneUnlessTheyHaveTheirOwnList(t *testing.T) {
	inZones(t, [3]string{"east", "east", "west"}, "nowhere,east,west", func(b *harness) {
		b.awaitOwners(15*time.Second, map[string]int{"a": 3, "b": 3})
		table, err := b.at("b").admin.SetZones(b.Context(), "t0", "west")
		if err != nil || table.Place != "c" || table.ZonesInForce != "west,nowhere,east" {
			t.Fatalf("got %+v, %v", table, err)
		}
		b.within(15*time.Second, "t0 goes west", func() bool { return b.ownerOf("t0") == "c" })
		_, err = b.at("b").admin.SetZones(b.Context(), "t0", "")
		b.check(err)
		b.awaitOwners(15*time.Second, map[string]int{"a": 3, "b": 3})
		b.prefer("")
		b.awaitOwners(15*time.Second, map[string]int{"a": 2, "b": 2, "c": 2})
	})
}

func TestUnlistedZoneOwnsTablesOnlyWhileTheOthersDrain(t *testing.T) {
	inZones(t, [3]string{"east", "west", "far"}, "east,west", func(b *harness) {
		b.awaitOwners(15*time.Second, map[string]int{"a": zonedTables})
		b.lead("a")
		b.drain("a")
		b.awaitOwners(time.Second, map[string]int{"b": zonedTables})
		b.drain("b")
		b.awaitOwners(time.Second, map[string]int{"c": zonedTables})
		b.write("t0", "k")
	})
}

func TestNextZoneWinsTheElectionsAfterACrash(t *testing.T) {
	inZones(t, [3]string{"east", "west", "far"}, "east,west", func(b *harness) {
		b.awaitOwners(15*time.Second, map[string]int{"a": zonedTables})
		b.never(5*time.Second, "a table moves", func() bool { return b.owned("a") != zonedTables })
		b.kill("a")
		b.never(10*time.Second, "the far node owns a table", func() bool { return b.owned("c") > 0 })
		b.awaitOwners(time.Second, map[string]int{"b": zonedTables})
	})
}

func TestTableWaitsInTheNextZoneForAPlaceThatHasCrashed(t *testing.T) {
	inZones(t, [3]string{"east", "west", "far"}, "far", func(b *harness) {
		b.awaitOwners(15*time.Second, map[string]int{"c": zonedTables})
		b.lead("c")
		b.kill("a")
		b.start("a")
		b.soon("a")
		b.prefer("east,west")
		b.awaitOwners(15*time.Second, map[string]int{"b": zonedTables})
		b.awaitOwners(90*time.Second, map[string]int{"a": zonedTables})
	})
}

func TestMetadataLeaderGoesToTheBestZoneThatHearsAllMembers(t *testing.T) {
	inZones(t, [3]string{"east", "west", "far"}, "east,west", func(b *harness) {
		b.lead("c")
		b.within(70*time.Second, "a leads", func() bool { return b.metaLeader() == "a" })
		b.cut("a", "c")
		b.within(10*time.Second, "b leads", func() bool { return b.metaLeader() == "b" })
		b.never(70*time.Second, "the leader changes", func() bool { return b.metaLeader() != "b" })
	})
}
