package store

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// setBytes is about what a row takes besides its value.
const setBytes = 32

// unflushed counts the bytes in the memtables, which DiskUsage does not see.
type unflushed struct {
	mu       sync.Mutex
	tables   []memtable // the last one takes the writes
	flushing int        // leading tables that the running flush writes
}

type memtable struct {
	total int64
	rows  map[uint64]int64 // by group
}

// rotate starts a memtable. Each has a WAL of its own.
func (u *unflushed) rotate(pebble.WALCreateInfo) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.tables = append(u.tables, memtable{rows: map[uint64]int64{}})
}

func (u *unflushed) beginFlush(pebble.FlushInfo) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.flushing = max(len(u.tables)-1, 0)
}

func (u *unflushed) endFlush(info pebble.FlushInfo) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if info.Err == nil {
		u.tables = u.tables[u.flushing:]
	}
	u.flushing = 0
}

// add counts a batch of a size.
func (u *unflushed) add(size int, changes []change) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.tables) == 0 { // the database is read only
		return
	}
	m := &u.tables[len(u.tables)-1]
	m.total += int64(size)
	for i := range changes {
		c := &changes[i]
		m.rows[c.group] += c.bytes + c.sets*setBytes
	}
}

// Unflushed estimates the bytes that flushes have yet to write, before compression.
func (d *DB) Unflushed() (bytes int64) {
	d.unflushed.mu.Lock()
	defer d.unflushed.mu.Unlock()
	for _, m := range d.unflushed.tables {
		bytes += m.total
	}
	return bytes
}

// StateBytes estimates the bytes of a group's state machine, in files and in memtables.
func (d *DB) StateBytes(group uint64) (int64, error) {
	// The memtables come first. In the other order, the rows of a flush in between would be counted in neither place.
	var inMemory int64
	d.unflushed.mu.Lock()
	for _, m := range d.unflushed.tables {
		inMemory += m.rows[group]
	}
	d.unflushed.mu.Unlock()

	stored, err := d.DiskUsage(GroupKey(group, SubState), GroupKey(group, SubBeyond))
	return inMemory + int64(stored), err
}
