package watch

import (
	"testing"

	"tidal/node/internal/format/history"
)

func TestPreviousRowIsNeverOfTheEventsOwnRevision(t *testing.T) {
	t.Parallel()
	old, updated, created := &history.Row{Key: "a", Modified: 2}, history.Row{Key: "a", Modified: 5}, history.Row{Key: "b", Modified: 5}
	w := &watcher{Watch: Watch{Span: history.Span{From: "a"}, Previous: true, NoPuts: true}}
	p := newPage(scope{previous: true}, 5, 5, []history.Event{
		{Row: updated, Previous: old}, {Row: created}, {Row: updated, Deleted: true, Previous: &updated}, {Row: created, Deleted: true, Previous: &created},
	})
	var b batch
	b.take(p, w, 5)
	got := b.events
	if len(got) != 2 || got[0].Previous != old || got[1].Previous != nil {
		t.Errorf("the deletes are %+v", got)
	}
}
