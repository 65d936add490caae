package table

import (
	"fmt"
	"strings"
	"time"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
)

// Execute applies a command that no decoder has checked.
func (m *Machine) Execute(b *store.Batch, c *wire.Command) error {
	_, err := m.execute(b, 1, c)
	return err
}

// all calls f for each entry, oldest first.
func (q *queue) all(f func(queued)) {
	for i, c := range q.chunks {
		if i == 0 {
			c = c[q.head:]
		}
		for _, e := range c {
			f(e)
		}
	}
}

// Clock returns the table's clock: the total time for which the table has had a leader.
func (m *Machine) Clock() time.Duration { return m.clock }

// Dump returns the in-memory state of the dedup cache.
func (m *Machine) Dump() string {
	var b strings.Builder
	for _, l := range []*dedupClass{&m.generated, &m.keyed} {
		fmt.Fprintf(&b, "keep %s: forgotten %d, %d bytes:", l.ttl, l.evicted, l.bytes.Load())
		l.queue.all(func(q queued) {
			at, _ := m.ids.find(q.id)
			fmt.Fprintf(&b, " %s@%s=%d", strings.TrimRight(string(q.id[:]), "\x00"), q.at, at)
		})
		b.WriteByte('\n')
	}
	return b.String()
}

// Pending returns how many rows the machine keeps for batches not committed.
func (m *Machine) Pending() int { return len(m.pending) + len(m.pendingRecords) }

// RecordCount returns the number of dedup records, after checking that all counters agree.
func (m *Machine) RecordCount() int {
	n := 0
	for _, l := range []*dedupClass{&m.generated, &m.keyed} {
		in := 0
		l.queue.all(func(queued) { in++ })
		if l.bytes.Load() != int64(in)*idCost {
			return -1
		}
		n += in
	}
	if n != len(m.ids.mu.known) {
		return -1
	}
	return n
}

// IDCost is the memory charged for one answer.
const IDCost = idCost
