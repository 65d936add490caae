package recipe

import (
	"maps"
	"slices"
	"testing"

	"tidal/roll/profile/systems"
)

func TestEachListedSystemHasAProfile(t *testing.T) {
	withProfile := slices.Sorted(maps.Keys(profilesByName()))
	if !slices.Equal(withProfile, systems.Names()) {
		t.Errorf("the profiles are %q, but the systems are %q", withProfile, systems.Names())
	}
}
