package backup

import (
	"testing"

	"tidal/node/api"
)

func TestOnlyAnOpenTableOfTheSameRestoreCountsAsComplete(t *testing.T) {
	t.Parallel()
	for mark, want := range map[api.RestoreMark]bool{
		{ID: "monday"}:               true,
		{ID: "monday", Closed: true}: false,
		{ID: "sunday"}:               false,
	} {
		l := &loader{id: "monday", target: api.Table{Restore: mark}}
		if got := l.completedEarlier(); got != want {
			t.Errorf("%+v: got %t", mark, got)
		}
	}
}

func TestLimitOfAnExistingTableComesBeforeTheSavedOne(t *testing.T) {
	t.Parallel()
	l := &loader{
		Source: Source{Limits: api.TableLimits{Writes: 1, Reads: 2}},
		target: api.Table{Limits: api.TableLimits{Writes: 3}},
	}
	if got := l.finalLimits(); got != (api.TableLimits{Writes: 3, Reads: 2}) {
		t.Errorf("got %+v", got)
	}
}
