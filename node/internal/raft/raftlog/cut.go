package raftlog

import (
	"fmt"
	"slices"

	"tidal/node/internal/disk/store"
)

// markStep is the distance between two marks, in bytes of entries.
const markStep = 64 << 10

// entrySize returns an entry's size on disk, including its key, given the length of its value.
func entrySize(value int) int64 { return int64(value) + 24 }

// sizes is a sparse index of a log's cumulative size, with a mark every markStep bytes.
type sizes struct {
	marks []mark // ascending; the first precedes the log's first entry
	total int64  // cumulative size at the last entry
}

type mark struct {
	index uint64
	bytes int64 // cumulative size at index, from an arbitrary origin
}

// reset starts an empty log after index.
func (s *sizes) reset(index uint64) {
	s.total = 0
	s.marks = []mark{{index: index}}
}

func (s *sizes) add(index uint64, bytes int64) {
	s.total += bytes
	if s.total-s.marks[len(s.marks)-1].bytes >= markStep {
		s.marks = append(s.marks, mark{index, s.total})
	}
}

// dropSuffix forgets the entries from first on, which are about to be replaced. Its error is below markStep.
func (s *sizes) dropSuffix(first uint64) {
	n := len(s.marks)
	for n > 1 && s.marks[n-1].index >= first {
		n--
	}
	if n < len(s.marks) {
		s.marks = s.marks[:n]
		s.total = s.marks[n-1].bytes
	}
}

// upTo returns the number of marks at or before an index.
func (s *sizes) upTo(index uint64) int {
	n, _ := slices.BinarySearchFunc(s.marks, index+1, func(m mark, at uint64) int {
		if m.index < at {
			return -1
		}
		return 1
	})
	return n
}

// dropPrefix forgets the entries up to index.
func (s *sizes) dropPrefix(index uint64) {
	n := s.upTo(index)
	at := s.marks[max(n, 1)-1].bytes // n is at least 1: the first mark precedes the first entry
	s.marks = append([]mark{{index, at}}, s.marks[n:]...)
}

// Size returns the log's approximate size on disk, in bytes.
func (l *Log) Size() int64 { return l.sizes.total - l.sizes.marks[0].bytes }

// SizeAfter returns the size of the entries after index. It overestimates by up to 64 KiB.
func (l *Log) SizeAfter(index uint64) int64 {
	if index >= l.last {
		return 0
	}
	return l.sizes.total - l.sizes.marks[max(l.sizes.upTo(index), 1)-1].bytes
}

// Start returns the index of the entry before the log's first.
func (l *Log) Start() uint64 { return l.startIndex }

// Last returns the index of the log's last entry.
func (l *Log) Last() uint64 { return l.last }

// Behind returns the lowest index after which the log has at most the given size, to within 64 KiB.
func (l *Log) Behind(bytes int64) uint64 {
	for _, m := range l.sizes.marks {
		if l.sizes.total-m.bytes <= bytes {
			return m.index
		}
	}
	return l.last
}

// Cut adds the truncation of the log up to and including index to b. The index must be applied, because unapplied
// entries are still needed. An index that is already truncated is a no-op.
func (l *Log) Cut(b *store.Batch, index uint64) error {
	if index > l.applied.Index {
		return fmt.Errorf("group %d: cut the log at %d, and %d are applied", l.group, index, l.applied.Index)
	}
	return l.cut(b, index)
}

// CutUnchecked is Cut without the check of the applied index. It is a deliberate defect that tests must detect.
func (l *Log) CutUnchecked(b *store.Batch, index uint64) error { return l.cut(b, index) }

func (l *Log) cut(b *store.Batch, index uint64) error {
	if index <= l.startIndex {
		return nil
	}
	term, err := l.Term(index)
	if err != nil {
		return fmt.Errorf("group %d: cut the log at %d: %w", l.group, index, err)
	}
	b.DeleteRange(store.EntryKey(l.group, l.startIndex+1), store.EntryKey(l.group, index+1))
	b.Set(store.GroupKey(l.group, store.SubStart), encodeStart(index, term))
	if first := l.tailStart(); first <= index {
		l.evict(int(index - first + 1))
	}
	l.startIndex = index
	l.startTerm = term
	l.sizes.dropPrefix(index)
	if index == l.last {
		l.sizes.reset(index)
	}
	return nil
}
