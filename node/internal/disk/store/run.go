package store

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// Run makes pairs in the order of their keys.
type Run interface {
	// Next returns the next pair, which is valid until the next call, or a nil key after the last one or an error.
	Next() (key, value []byte)
	// Close returns the error that ended the run, if any.
	Close() error
}

// SetRun sets the pairs of a run without holding them in memory: Spill or Commit merges them into the batch's files.
// Reads of the batch do not see them, so it should end soon. No other change of the batch may concern their keys. The
// batch closes the run, which may therefore read one of its views.
func (b *Batch) SetRun(r Run) { b.runs = append(b.runs, r) }

// HasRuns reports whether the batch has pairs that its reads do not see.
func (b *Batch) HasRuns() bool { return len(b.runs) > 0 }

func (b *Batch) closeRuns() (err error) {
	for _, r := range b.runs {
		err = errors.Join(err, r.Close())
	}
	b.runs = nil
	return err
}

// merger yields a batch's sorted changes together with the pairs of its runs.
type merger struct {
	b     *Batch
	ops   []operation
	heads []operation // the next pair of each run; its key is nil after the last
	taken int         // the run whose head peek has returned, or -1
}

func (b *Batch) newMerger(ops []operation) *merger {
	m := &merger{b: b, ops: ops, heads: make([]operation, len(b.runs))}
	for i := range b.runs {
		m.advance(i)
	}
	return m
}

func (m *merger) advance(run int) {
	key, value := m.b.runs[run].Next()
	m.heads[run] = operation{key: key, value: value, kind: pebble.InternalKeyKindSet}
	if key != nil {
		m.b.noteRow(key, change{sets: 1, bytes: int64(len(value))})
	}
}

// peek returns the change with the lowest key, or nil.
func (m *merger) peek() (first *operation) {
	m.taken = -1
	if len(m.ops) > 0 {
		first = &m.ops[0]
	}
	for i := range m.heads {
		if head := &m.heads[i]; head.key != nil && (first == nil || bytes.Compare(head.key, first.key) < 0) {
			first = head
			m.taken = i
		}
	}
	return first
}

// pop drops the change that peek has returned.
func (m *merger) pop() {
	if m.taken < 0 {
		m.ops = m.ops[1:]
	} else {
		m.advance(m.taken)
	}
}
