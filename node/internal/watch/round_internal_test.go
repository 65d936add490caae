package watch

import (
	"testing"

	"tidal/node/internal/history"
)

func TestPreviousRowIsNeverOfTheEventsOwnRevision(t *testing.T) {
	t.Parallel()
	old, updated, created := &history.Row{Key: "a", Modified: 2}, history.Row{Key: "a", Modified: 5}, history.Row{Key: "b", Modified: 5}
	w := &watcher{Watch: Watch{Span: history.Span{From: "a"}, Previous: true, NoPuts: true}}
	got, _ := w.choose([]history.Event{
		{Row: updated, Previous: old}, {Row: created}, {Row: updated, Deleted: true, Previous: &updated}, {Row: created, Deleted: true, Previous: &created},
	}, 5)
	if len(got) != 2 || got[0].Previous != old || got[1].Previous != nil {
		t.Errorf("the deletes are %+v", got)
	}
}
