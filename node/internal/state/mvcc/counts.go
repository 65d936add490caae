package mvcc

import (
	"sync"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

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
