package mvcc

import (
	"maps"
	"slices"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
)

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
