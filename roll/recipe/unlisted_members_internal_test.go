package recipe

import (
	"context"
	"slices"
	"testing"
	"time"

	"tidal/roll/internal/system"
	"tidal/roll/recipe/probed"
)

// grownSystem has a member that the recipe lacks.
type grownSystem struct{ *fakeSystem }

func (grownSystem) UnlistedMembers(context.Context) ([]system.Member, error) {
	return []system.Member{{Name: "d", Host: "10.0.0.4", Port: "8008"}}, nil
}

func TestSurveyFindsAMemberThatTheRecipeLacks(t *testing.T) {
	cluster, fake := withFakeSystem(t, patroniSettings())
	cluster.mu.system = grownSystem{fake}

	survey := cluster.Survey(time.Second, 1)
	survey.AskAll(t.Context())

	want := []probed.Member{{Name: "d", Host: "10.0.0.4", Port: "8008"}}
	if got := survey.Snapshot().Unlisted; !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
