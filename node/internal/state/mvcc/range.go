package mvcc

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
)

// sortSlack is the number of rows beyond twice its limit that a sorted range holds before it drops the worst.
const sortSlack = 1024

// selection collects the rows of a range.
type selection struct {
	r      *Reader
	q      *history.Range
	wanted int  // rows to hold: the limit, and one more to tell whether there are more
	sorted bool // by anything but ascending keys
	all    bool // any row of the span may be among the wanted ones, not only the first
	rows   []history.Row
	pruned bool // the first wanted rows are sorted, so no row behind the last of them is among the best
	bytes  int  // of the keys and values that were added

	unread map[string]*Head // by key: the rows whose values are stored apart, and are read last
}

// readRange reads the rows that a range had before a cursor.
func (r *Reader) readRange(q *history.Range, at history.Cursor, result *history.Result) (err error) {
	if q.CountOnly {
		result.Count, err = r.count(q.Span, at)
		return err
	}
	s := selection{r: r, q: q, wanted: math.MaxInt / 4, sorted: q.SortBy != history.FieldKey || q.Descending}
	s.unread = map[string]*Head{}
	s.all = s.sorted && (!q.LimitFirst || q.Created != history.Bounds{} || q.Modified != history.Bounds{})
	if q.Limit > 0 && q.Limit < int64(s.wanted) {
		s.wanted = int(q.Limit) + 1
	}
	rest := history.Span{To: q.Span.To}
	err = r.each(q.Span, at, func(key, stored []byte) error {
		if q.Page && !s.sorted && (len(s.rows) >= s.wanted-1 || s.bytes >= api.PageBytes) {
			result.More = true
			return store.ErrStop
		}
		if !s.all && len(s.rows) >= s.wanted {
			rest.From = string(key)
			return store.ErrStop
		}
		result.Count++
		return s.add(key, stored)
	})
	if err == nil && rest.From != "" {
		var left int64
		left, err = r.countRest(rest, at)
		result.Count += left
	}
	if err != nil {
		return err
	}
	s.sort()
	if len(s.rows) > 0 && len(s.rows) >= s.wanted {
		result.More = true
		if err = s.truncate(s.wanted - 1); err != nil {
			return err
		}
	}
	result.Rows, err = s.finish()
	return err
}

func (s *selection) add(key, stored []byte) error {
	h, err := DecodeHead(stored)
	if err != nil || !s.q.Created.Contains(h.created) || !s.q.Modified.Contains(h.Modified) {
		return err
	}

	row := h.row(string(key))
	byValue := s.q.SortBy == history.FieldValue
	needsValue := byValue || !s.q.KeysOnly
	readsLater := needsValue && !byValue && h.Apart()
	if needsValue && !readsLater {
		if row.Value, err = s.r.valueOf(&h); err != nil {
			return err
		}
	}
	if s.pruned && s.order(&row, &s.rows[s.wanted-1]) > 0 {
		return nil
	}

	if readsLater {
		s.unread[row.Key] = &Head{Modified: h.Modified, Size: h.Size, number: h.number}
	}
	s.bytes += len(key)
	if !s.q.KeysOnly {
		s.bytes += h.Size
	}
	if len(s.rows) == cap(s.rows) {
		s.rows = slices.Grow(s.rows, len(s.rows)) // append would add only a quarter
	}
	s.rows = append(s.rows, row)

	err = s.r.take(row.Size(), 1)
	if len(s.rows) > s.wanted && (err != nil || len(s.rows) > 2*s.wanted+sortSlack) {
		s.sort()
		s.pruned = true
		return s.truncate(s.wanted)
	}
	return err
}

func (s *selection) sort() {
	if s.sorted {
		slices.SortFunc(s.rows, func(a, b history.Row) int { return s.order(&a, &b) })
	}
}

// order compares two rows. Those that tie keep the order of their keys.
func (s *selection) order(a, b *history.Row) int {
	var order int
	switch s.q.SortBy {
	case history.FieldKey:
		order = strings.Compare(a.Key, b.Key)
	case history.FieldValue:
		order = bytes.Compare(a.Value, b.Value)
	default:
		order = cmp.Compare(field(a, s.q.SortBy), field(b, s.q.SortBy))
	}
	if s.q.Descending {
		order = -order
	}
	return cmp.Or(order, strings.Compare(a.Key, b.Key))
}

// truncate keeps the first n rows. It fails if the answer is too large even so.
func (s *selection) truncate(n int) error {
	size := 0
	dropped := s.rows[n:]
	for i := range dropped {
		size += dropped[i].Size()
		delete(s.unread, dropped[i].Key)
	}
	s.rows = slices.Delete(s.rows, n, len(s.rows))
	return s.r.take(-size, -len(dropped))
}

// finish returns the rows.
func (s *selection) finish() ([]history.Row, error) {
	if len(s.rows) == 0 {
		return nil, nil
	}
	if !s.q.KeysOnly {
		return s.rows, s.readValues()
	}

	for i := range s.rows {
		s.rows[i].Value = nil // The rows may have been sorted by it.
	}
	return s.rows, nil
}

// readValues reads the values that are stored apart. It first checks that they fit into the answer.
//
// Values that lie close together are read in the order of the disk, and others in reverse order: on a seek forwards,
// pebble first tries the next four keys, which loads their blocks, and then reads ahead.
func (s *selection) readValues() error {
	if len(s.unread) == 0 {
		return nil
	}
	heads := slices.Collect(maps.Values(s.unread))
	size := 0
	for _, h := range heads {
		size += h.Size
	}
	err := s.r.take(size, 0)

	slices.SortFunc(heads, func(a, b *Head) int { return cmp.Compare(a.number, b.number) })
	if n := len(heads); heads[n-1].number-heads[0].number > 2*uint64(n) {
		slices.Reverse(heads)
	}
	for i := 0; i < len(heads) && err == nil; i++ {
		heads[i].inline, err = s.r.valueOf(heads[i])
	}

	for i := range s.rows {
		if h := s.unread[s.rows[i].Key]; h != nil {
			s.rows[i].Value = h.inline
		}
	}
	return err
}

// Counts remembers how many rows the lists in progress have left. Each page of etcd's API states that number, and
// counting it again would make a list quadratic. The rows before a cursor never change. The zero value is ready, and safe
// for concurrent use.
type Counts struct {
	mu     sync.Mutex
	recent [64]remainder
	next   int
}

// remainder is the number of rows that a span of a table had before a cursor.
type remainder struct {
	table api.TableID
	span  history.Span
	at    history.Cursor
	rows  int64
}

func (c *Counts) add(r remainder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.recent[c.next] = r
	c.next = (c.next + 1) % len(c.recent)
}

// nearest returns the shortest known span that has the same end as a span, and covers it.
func (c *Counts) nearest(to remainder) (best remainder, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range &c.recent {
		covers := r.table == to.table && r.at == to.at && r.span.To == to.span.To && r.span.From <= to.span.From
		if covers && r.span.From >= best.span.From {
			best = r
			found = true
		}
	}
	return best, found
}

// UseCounts lets the reader share its counts with the readers of a list's other pages.
func (r *Reader) UseCounts(c *Counts) { r.counts = c }

// countRest returns the number of rows in the span that follows a page.
func (r *Reader) countRest(span history.Span, at history.Cursor) (int64, error) {
	if r.counts == nil {
		return r.count(span, at)
	}
	rest := remainder{table: r.table, span: span, at: at}
	wider, known := r.counts.nearest(rest)
	var err error
	if known {
		var passed int64
		passed, err = r.count(history.Span{From: wider.span.From, To: span.From}, at)
		rest.rows = wider.rows - passed
	} else {
		rest.rows, err = r.count(span, at)
	}
	if err == nil {
		r.counts.add(rest)
	}
	return rest.rows, err
}

func (r *Reader) count(span history.Span, at history.Cursor) (rows int64, err error) {
	err = r.each(span, at, func(_, _ []byte) error {
		rows++
		return nil
	})
	return rows, err
}
