package watch

import (
	"testing"

	"tidal/node/internal/format/history"
)

func BenchmarkPutAmongPrefixWatches(b *testing.B) {
	f, prefixes := newFeed(NewHub(nil), Table{}, history.Header{Revision: 1}), numbered("app/", 10_000)
	for _, prefix := range prefixes {
		f.add(&watcher{Watch: Watch{Span: history.Prefix(prefix)}, stream: &Stream{}, next: 2})
	}
	for revision := int64(2); b.Loop(); revision++ {
		put := history.Event{Row: history.Row{Key: prefixes[revision%10_000], Modified: revision}}
		f.receive(f.nextPoll(), &history.Answer{Events: []history.Event{put}, Next: history.Cursor{Revision: revision + 1}})
	}
}

func BenchmarkKeyInFullRing(b *testing.B) {
	f, keys := newFeed(NewHub(nil), Table{}, history.Header{Revision: 1}), numbered("k", 40_000)
	for i, key := range keys {
		put := history.Event{Row: history.Row{Key: key, Modified: int64(i + 2)}}
		f.receive(f.nextPoll(), &history.Answer{Events: []history.Event{put}, Next: history.Cursor{Revision: int64(i + 3)}})
	}
	w := &watcher{Watch: Watch{Span: history.Key(keys[len(keys)/2])}}
	for b.Loop() {
		f.collect(w, revisions{f.ring.base, f.ring.newest})
	}
}
