package store

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// keyspace identifies one keyspace of a group. Sub 0 stands for the whole group.
type keyspace struct {
	group uint64
	sub   byte
}

// change sums up the writes to a keyspace that may have made older data obsolete.
type change struct {
	keyspace

	sets, deletes int64  // of rows
	bytes         int64  // of the values that were set
	lo, hi        []byte // hull of the deleted ranges; nil: none
}

func keyspaceOf(key []byte) (k keyspace, inGroup bool) {
	if len(key) <= GroupPrefix || key[0] != spaceGroup {
		return keyspace{}, false
	}
	return keyspace{binary.BigEndian.Uint64(key[1:]), key[GroupPrefix]}, true
}

// merge adds another change of the same keyspace.
func (c *change) merge(o change) {
	c.sets = c.sets + o.sets
	c.deletes = c.deletes + o.deletes
	c.bytes = c.bytes + o.bytes
	if o.lo != nil && (c.lo == nil || bytes.Compare(o.lo, c.lo) < 0) {
		c.lo = o.lo
	}
	if bytes.Compare(o.hi, c.hi) > 0 {
		c.hi = o.hi
	}
}

// holdsRows reports whether the keys of a keyspace are set and deleted one by one, and can have large values.
func (k keyspace) holdsRows() bool { return k.sub == SubState || k.sub == SubPast || k.sub == SubValue }

// noteRow counts a write, if it is to a keyspace that holds rows.
func (b *Batch) noteRow(key []byte, c change) {
	k, inGroup := keyspaceOf(key)
	if !inGroup || !k.holdsRows() {
		return
	}
	for i := len(b.changes) - 1; i >= 0 && b.changes[i].group == k.group; i-- {
		if b.changes[i].sub == k.sub {
			b.changes[i].merge(c)
			return
		}
	}
	c.keyspace = k
	b.changes = append(b.changes, c)
}

func (b *Batch) noteRange(lo, hi []byte) {
	if k, inGroup := keyspaceOf(lo); inGroup {
		b.changes = append(b.changes, change{keyspace: k, lo: slices.Clone(lo), hi: slices.Clone(hi)})
	}
}

// changeLog holds the changes that the reclaimer has not flushed. The files alone do not show them.
type changeLog struct {
	commits atomic.Uint64             // with changes
	excised atomic.Uint64             // ranges that were cut out of files
	rowAt   atomic.Pointer[time.Time] // last commit of a row

	mu struct {
		sync.Mutex
		of map[keyspace]*change
	}
}

func (l *changeLog) add(changes []change) {
	if len(changes) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.of == nil {
		l.mu.of = map[keyspace]*change{}
	}
	for _, c := range changes {
		if l.mu.of[c.keyspace] == nil {
			l.mu.of[c.keyspace] = &change{keyspace: c.keyspace}
		}
		l.mu.of[c.keyspace].merge(c)
	}
	if slices.ContainsFunc(changes, func(c change) bool { return c.sub == SubState }) {
		l.rowAt.Store(new(time.Now()))
	}
	l.commits.Add(1)
}

func (l *changeLog) list() []change {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]change, 0, len(l.mu.of))
	for _, c := range l.mu.of {
		out = append(out, *c)
	}
	return out
}

func (l *changeLog) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.of)
}

func (l *changeLog) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.of = nil
}
