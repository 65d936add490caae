package watch

import (
	"iter"

	"tidal/node/internal/history"
)

// watchers is a set of watchers.
type watchers map[*watcher]struct{}

// index finds the watchers of a key. Clients watch many single keys and few distinct spans, so spans are only grouped.
type index struct {
	keys  map[string]watchers
	spans map[history.Span]watchers
}

func newIndex() index { return index{keys: map[string]watchers{}, spans: map[history.Span]watchers{}} }

func (x index) add(w *watcher) {
	if w.Span.Single() {
		insert(x.keys, w.Span.From, w)
	} else {
		insert(x.spans, w.Span, w)
	}
}

func (x index) remove(w *watcher) {
	if w.Span.Single() {
		remove(x.keys, w.Span.From, w)
	} else {
		remove(x.spans, w.Span, w)
	}
}

func insert[K comparable](sets map[K]watchers, k K, w *watcher) {
	if sets[k] == nil {
		sets[k] = watchers{}
	}
	sets[k][w] = struct{}{}
}

func remove[K comparable](sets map[K]watchers, k K, w *watcher) {
	if delete(sets[k], w); len(sets[k]) == 0 {
		delete(sets, k)
	}
}

// matches returns the sets of watchers whose span has one of the events, each with the revision of such an event. The
// first revision for a set is its lowest.
func (x index) matches(events []history.Event) iter.Seq2[watchers, int64] {
	return func(yield func(watchers, int64) bool) {
		for i := range events {
			if set := x.keys[events[i].Row.Key]; set != nil && !yield(set, events[i].Row.Modified) {
				return
			}
		}
		for span, set := range x.spans {
			for i := range events {
				if span.Contains(events[i].Row.Key) {
					if !yield(set, events[i].Row.Modified) {
						return
					}
					break
				}
			}
		}
	}
}
