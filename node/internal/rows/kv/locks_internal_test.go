package kv

import (
	"fmt"
	"slices"
	"testing"

	"tidal/node/api"
)

func TestOldestRowBelowALocksNameHoldsOrBlocksIt(t *testing.T) {
	row := func(key string, lease api.LeaseID, created uint64) api.HistoryRow {
		return api.HistoryRow{Key: key, Lease: lease, Created: api.Version{Index: created}}
	}
	rows := []api.HistoryRow{
		row("free/b", 0xb, 5), row("free/a", 0xa, 4), row("free/note", 0, 6),
		row("jobs/c", 0xc, 7), row("jobs/daily/schedule", 0, 3),
		row("outer/d", 0xd, 9), row("outer/inner/e", 0xe, 8),
	}
	var got []string
	for _, l := range locksOf(rows) {
		got = append(got, fmt.Sprint(l.Name, " ", l.Holder.Key, " ", l.Waiters))
	}
	if want := []string{"free free/a 1", "jobs jobs/daily/schedule 1", "outer outer/inner/e 1", "outer/inner outer/inner/e 0"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
