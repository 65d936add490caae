package archive

import (
	"slices"
	"testing"
	"time"
)

func TestMissingRunIsLostOnlyIfPruningCannotExplainIt(t *testing.T) {
	t.Parallel()
	expired := newRunName(hoursAgo(90))
	endedWithinKeep := newRunName(hoursAgo(60))
	young := newRunName(hoursAgo(30))
	future := newRunName(hoursAgo(-30))
	stored, _ := storeRuns(t, fakeRun{})
	var lost []string
	for _, incident := range stored.vanished([]string{expired, endedWithinKeep, young, future}, 48*time.Hour) {
		lost = append(lost, incident.Run)
	}
	if want := []string{young, endedWithinKeep}; !slices.Equal(lost, want) {
		t.Errorf("got %v, want %v", lost, want)
	}
}
