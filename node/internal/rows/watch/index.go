package watch

import (
	"cmp"
	"hash/maphash"

	"tidal/node/internal/format/history"
)

// watchers is a set of watchers.
type watchers map[*watcher]struct{}

func (s watchers) has(w *watcher) bool {
	_, found := s[w]
	return found
}

// group is the watchers of one span, and a node of the index.
type group struct {
	span     history.Span
	serial   uint64 // later groups have higher ones
	watchers watchers
	behind   int // watchers that wait for the scan

	left, right *group
	priority    uint64
	end         string // the highest end of a span in this subtree
}

// index finds the watchers of a key. It is an interval tree, balanced as a treap.
type index struct {
	groups   map[history.Span]*group
	root     *group
	seed     maphash.Seed
	serial   uint64 // of the newest group
	watches  int64
	previous int // watches that want previous rows
}

func newIndex() index { return index{groups: map[history.Span]*group{}, seed: maphash.MakeSeed()} }

func (x *index) add(w *watcher) {
	g := x.groups[w.Span]
	if g == nil {
		x.serial++
		g = &group{span: w.Span, serial: x.serial, watchers: watchers{}, priority: maphash.Comparable(x.seed, x.serial), end: w.Span.To}
		x.groups[w.Span] = g
		before, after := x.root.split(g.span)
		x.root = before.join(g).join(after)
	}
	w.group = g
	g.watchers[w] = struct{}{}
	x.watches++
	if w.Previous {
		x.previous++
	}
}

func (x *index) remove(w *watcher) {
	delete(w.group.watchers, w)
	if len(w.group.watchers) == 0 {
		delete(x.groups, w.Span)
		x.root = x.root.without(w.group)
	}
	x.watches--
	if w.Previous {
		x.previous--
	}
}

// match calls f for each group in the subtree whose span has the key. It returns the number of groups that it tried.
func (g *group) match(key string, f func(*group)) int {
	if g == nil || (g.end != "" && key >= g.end) {
		return 0
	}
	tried := 1 + g.left.match(key, f)
	if key < g.span.From {
		return tried
	}
	if g.span.Contains(key) {
		f(g)
	}
	return tried + g.right.match(key, f)
}

func (g *group) before(s history.Span) bool {
	return cmp.Or(cmp.Compare(g.span.From, s.From), cmp.Compare(g.span.To, s.To)) < 0
}

// split divides a subtree into the groups before a span and the others.
func (g *group) split(s history.Span) (before, after *group) {
	if g == nil {
		return nil, nil
	}
	if g.before(s) {
		g.right, after = g.right.split(s)
		return g.update(), after
	}
	before, g.left = g.left.split(s)
	return before, g.update()
}

// join unites a subtree with one of later groups.
func (g *group) join(after *group) *group {
	if g == nil || after == nil {
		return cmp.Or(g, after)
	}
	if g.priority > after.priority {
		g.right = g.right.join(after)
		return g.update()
	}
	after.left = g.join(after.left)
	return after.update()
}

// without removes a group from the subtree that has it.
func (g *group) without(gone *group) *group {
	switch {
	case g == gone:
		return g.left.join(g.right)
	case g.before(gone.span):
		g.right = g.right.without(gone)
	default:
		g.left = g.left.without(gone)
	}
	return g.update()
}

// update computes end after a change of the children.
func (g *group) update() *group {
	g.end = g.span.To
	if g.left != nil {
		g.end = laterEnd(g.end, g.left.end)
	}
	if g.right != nil {
		g.end = laterEnd(g.end, g.right.end)
	}
	return g
}

// laterEnd returns the higher of the ends of two spans. An empty one is unbounded.
func laterEnd(a, b string) string {
	if a == "" || b == "" {
		return ""
	}
	return max(a, b)
}

// hull returns the smallest span that includes two others.
func hull(a, b history.Span) history.Span {
	return history.Span{From: min(a.From, b.From), To: laterEnd(a.To, b.To)}
}
