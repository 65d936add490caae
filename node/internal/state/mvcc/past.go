package mvcc

import (
	"bytes"
	"maps"
	"slices"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
)

const (
	stepsPerSeek = 6  // about how many steps of a view cost as much as one seek
	firstEvents  = 16 // events that are read before any past head; few cursors have more after them
)

// eachPast is each for a cursor that later changes follow. It merges the current heads with the past ones: a row's
// head at that cursor is the first one that was replaced there or later, or else the current one. If that head was put
// later too, the row did not exist.
func (d *data) eachPast(span history.Span, at history.Cursor, f func(key, stored []byte) error) error {
	events, err := d.src.View(bytes.Clone(d.event(at)), d.end(SubEvent))
	if err != nil {
		return err
	}
	changed := &changedRows{keys: &d.keys, span: span, at: at, events: events, found: map[string]bool{}}
	changed.more = events.Seek(nil)
	err = d.mergePast(span, changed, f)
	return closeAfter(events, err)
}

func (d *data) mergePast(span history.Span, changed *changedRows, f func(key, stored []byte) error) error {
	heads, err := d.src.View(d.rowBounds(span))
	if err != nil {
		return err
	}
	lo := bytes.Clone(d.pastBound(span.From))
	hi := d.end(SubPast)
	if span.To != "" {
		hi = d.pastBound(span.To)
	}
	past, err := d.src.View(lo, hi)
	if err == nil {
		err = closeAfter(past, merge(heads, &pastRows{view: past, at: changed.at, changed: changed}, f))
	}
	return closeAfter(heads, err)
}

func merge(heads *store.View, past *pastRows, f func(key, stored []byte) error) error {
	emit := func(key, stored []byte) error {
		if valid, err := writtenBefore(stored, past.at); !valid {
			return err
		}
		return f(key, stored)
	}
	more := heads.Seek(nil)
	err := past.start()
	for err == nil && (more || past.valid) {
		order := 1
		switch {
		case !past.valid:
			order = -1
		case more:
			order = bytes.Compare(heads.Key()[prefixBytes:], past.key)
		}
		if order >= 0 && past.isTooEarly {
			err = past.skipEarlierHeads()
			continue
		}

		if order < 0 {
			err = emit(heads.Key()[prefixBytes:], heads.Value())
		} else if err = emit(past.key, past.view.Value()); err == nil {
			err = past.next()
		}
		if order <= 0 {
			more = heads.Next()
		}
	}
	return err
}

// pastRows finds the rows that were replaced or deleted at a cursor or later, and the first such head of each. It goes only
// as far as the current heads have come. If it searched ahead for the next such row, each page of a list could visit the
// past of all later pages.
//
// The span may have millions of earlier heads, and the table millions of later events. So for each step that leads to an
// earlier head it reads one event, and when the events end it visits only the rows that they name. That costs about
// twice the cheaper of the two ways.
type pastRows struct {
	view    *store.View
	at      history.Cursor
	changed *changedRows
	valid   bool   // the view stands at a head
	key     []byte // of that row
	target  []byte // database key to advance to
	steps   int    // the cost of the last advance

	isTooEarly bool // that head was replaced before the cursor
}

// start moves to the first row.
func (p *pastRows) start() error {
	if err := p.changed.read(firstEvents); err != nil {
		return err
	}
	if p.changed.complete {
		return p.settle(p.advance())
	}
	return p.settle(p.view.Seek(nil))
}

// settle reads the view's position, if it has one.
func (p *pastRows) settle(valid bool) error {
	p.valid = valid
	if !valid {
		return nil
	}
	shared, replaced, err := splitPast(p.view.Key())
	if err != nil {
		return err
	}
	p.target = append(p.target[:0], shared...)
	p.key = appendUnescaped(p.key[:0], shared)
	p.isTooEarly = replaced.Before(p.at)
	return nil
}

// skipEarlierHeads moves past the heads of the row that were replaced before the cursor.
func (p *pastRows) skipEarlierHeads() error {
	p.target = appendPlace(p.target, p.at)
	if err := p.changed.read(p.steps); err != nil {
		return err
	}
	return p.settle(p.advance())
}

// next moves to the next row.
func (p *pastRows) next() error {
	p.target = append(p.target, 0xff)
	return p.settle(p.advance())
}

// advance moves the view to the target, which is ahead of it, or on to the next changed row if those are known. Most
// rows have few past heads, and some have millions.
func (p *pastRows) advance() bool {
	if p.changed.complete {
		target, found := p.changed.first(p.target)
		return found && p.view.Seek(target)
	}
	for p.steps = 1; p.steps <= stepsPerSeek; p.steps++ {
		if !p.view.Next() {
			return false
		}
		if bytes.Compare(p.view.Key(), p.target) >= 0 {
			return true
		}
	}
	p.steps = 2 * stepsPerSeek
	return p.view.Seek(p.target)
}

const (
	maxChangedBytes = 4 << 20 // of the rows that changedRows collects; with more it never completes
	changedRowBytes = 64      // about what one of them takes besides its key
)

// changedRows finds the rows of a span that were replaced or deleted at a cursor or later, a few events at a time. It
// misses none: a past head is written with its event, and never outlives it.
type changedRows struct {
	keys   *keys
	span   history.Span
	at     history.Cursor
	events *store.View // from the cursor on
	more   bool        // events stands at one that is still to be read
	found  map[string]bool
	bytes  int // of found

	complete bool     // all events are read
	targets  []string // once complete: for each row the key in SubPast from which its heads count, ascending
}

// read looks at up to n further events.
func (c *changedRows) read(n int) error {
	for ; n > 0 && c.more && c.bytes <= maxChangedBytes; n-- {
		_, e, err := decodeEvent(c.events.Key(), c.events.Value())
		if err != nil {
			return err
		}
		if e.replaced {
			c.add(string(e.key))
		}
		c.more = c.events.Next()
	}
	if c.more || c.complete {
		return nil
	}
	c.complete = true
	c.targets = slices.Sorted(maps.Keys(c.found))
	return c.events.Err()
}

func (c *changedRows) add(key string) {
	if !c.span.Contains(key) {
		return
	}
	target := string(c.keys.past(key, c.at))
	if !c.found[target] {
		c.found[target] = true
		c.bytes += len(target) + changedRowBytes
	}
}

// first returns the first target at or after a key, which must not be below that of an earlier call.
func (c *changedRows) first(from []byte) (target []byte, found bool) {
	for len(c.targets) > 0 && c.targets[0] < string(from) {
		c.targets = c.targets[1:]
	}
	if len(c.targets) == 0 {
		return nil, false
	}
	return []byte(c.targets[0]), true
}
