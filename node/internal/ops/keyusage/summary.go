package keyusage

import (
	"bytes"
	"cmp"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/state/mvcc"
	"tidal/node/kit/clip"
)

const (
	namedKeys = 10  // the largest, and the hottest
	shownName = 256 // bytes of a key or a prefix
)

// summary adds up the keys of a table, which it gets in order. Its memory does not depend on their number.
type summary struct {
	depth     int
	separator []byte

	total     api.KeyFigures
	items     int64 // rows and earlier rows
	compacted int64
	// open holds the prefixes that later keys may still belong to. Each begins with the one before it.
	open                       []openPrefix
	prefixes, largest, hottest ranking
}

type openPrefix struct {
	prefix  []byte
	figures api.KeyFigures
}

func newSummary(q api.KeyUsageQuery) *summary {
	size := func(f *api.KeyFigures) int64 { return f.Bytes + f.History }
	return &summary{
		depth: q.Depth, separator: []byte(cmp.Or(q.Separator, "/")),
		prefixes: ranking{places: api.MaxUsagePrefixes, score: size},
		largest:  ranking{places: namedKeys, score: size},
		hottest:  ranking{places: namedKeys, score: func(f *api.KeyFigures) int64 { return f.Changes }},
	}
}

func (s *summary) add(use *mvcc.KeyUse) {
	f := api.KeyFigures{Bytes: use.Bytes, History: use.History, Changes: use.Changes}
	if use.Current {
		f.Rows = 1
	}
	s.compacted += use.Compacted
	if f == (api.KeyFigures{}) { // it only waits to be trimmed
		return
	}
	s.total.Add(&f)
	s.items += f.Rows + use.Versions
	s.largest.offer(use.Key, f)
	s.hottest.offer(use.Key, f)

	prefix := s.prefixOf(use.Key)
	for len(s.open) > 0 && !bytes.HasPrefix(prefix, s.open[len(s.open)-1].prefix) {
		s.closeLast()
	}
	if len(s.open) == 0 || len(s.open[len(s.open)-1].prefix) < len(prefix) {
		s.open = append(s.open, openPrefix{prefix: bytes.Clone(prefix)})
	}
	s.open[len(s.open)-1].figures.Add(&f)
}

// prefixOf returns a key up to the last of its first separators. One at its start does not count.
func (s *summary) prefixOf(key []byte) []byte {
	end := 0
	if s.depth > 0 && bytes.HasPrefix(key, s.separator) {
		end = len(s.separator)
	}
	for range s.depth {
		i := bytes.Index(key[end:], s.separator)
		if i < 0 {
			break
		}
		end += i + len(s.separator)
	}
	return key[:end]
}

func (s *summary) closeLast() {
	last := &s.open[len(s.open)-1]
	s.prefixes.offer(last.prefix, last.figures)
	s.open = s.open[:len(s.open)-1]
}

// result ends the summary.
func (s *summary) result(leases int64) api.KeyUsage {
	for len(s.open) > 0 {
		s.closeLast()
	}
	out := api.KeyUsage{
		Total: s.total, Used: s.total.Bytes + s.total.History + (s.items+leases)*owner.ItemBytes, Compacted: s.compacted, Leases: leases,
		Prefixes: s.prefixes.result(), Largest: s.largest.result(), Hottest: s.hottest.result(),
	}
	out.Rest = s.prefixes.rest
	out.OtherPrefixes = s.prefixes.others
	out.Largest = slices.DeleteFunc(out.Largest, func(f api.KeyFigures) bool { return f.Bytes+f.History == 0 })
	out.Hottest = slices.DeleteFunc(out.Hottest, func(f api.KeyFigures) bool { return f.Changes == 0 })
	return out
}

// ranking keeps the figures with the highest scores, and the sum of the others. Of equal scores the earlier one wins.
type ranking struct {
	places int
	score  func(*api.KeyFigures) int64

	best   []api.KeyFigures // up to twice the places, so that it is rarely sorted
	lowest *int64           // score of the last place at the last sorting
	rest   api.KeyFigures
	others int64
}

func (r *ranking) offer(name []byte, f api.KeyFigures) {
	if r.lowest != nil && r.score(&f) <= *r.lowest {
		r.drop(&f)
		return
	}
	f.Name = clip.Key(string(name[:min(len(name), shownName+1)]), shownName)
	r.best = append(r.best, f)
	if len(r.best) == 2*r.places {
		r.lowest = new(r.score(&r.result()[r.places-1]))
	}
}

func (r *ranking) drop(f *api.KeyFigures) {
	r.rest.Add(f)
	r.others++
}

// result returns the places, the highest score first.
func (r *ranking) result() []api.KeyFigures {
	slices.SortStableFunc(r.best, func(a, b api.KeyFigures) int { return cmp.Compare(r.score(&b), r.score(&a)) })
	for i := r.places; i < len(r.best); i++ {
		r.drop(&r.best[i])
	}
	r.best = r.best[:min(len(r.best), r.places)]
	return append([]api.KeyFigures{}, r.best...)
}
