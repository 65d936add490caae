package store

import (
	"bytes"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

const (
	bulkValue   = 64 << 10 // bytes from which a value marks its group as being loaded in bulk
	bulkVolume  = 1 << 20  // bytes written to a group's SubValue between two flushes from which the group is marked
	bulkGroups  = 16       // maximum of marked groups; each adds three or five files to a flush
	bulkFlushes = 16       // flushes after which a mark expires unless it is renewed
)

// bulkSpans puts the log and the rows of a bulk-loaded group into separate sstables. Pebble can then drop a truncated
// log without reading it, and move rows with ascending keys down without rewriting them. In shared files both would be
// compacted level by level.
type bulkSpans struct {
	mu struct {
		sync.Mutex
		groups []bulkGroup      // by ascending id
		volume map[uint64]int64 // bytes written to each group's SubValue since the last flush
		cuts   [][]byte         // further keys at which files end, ascending: see DB.cutFiles
	}
}

type bulkGroup struct {
	id     uint64
	age    int  // in flushes
	values bool // SubValue is written in bulk
}

// mark records that a large value was written under a key.
func (s *bulkSpans) mark(key []byte) {
	if k, inGroup := keyspaceOf(key); inGroup {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.markLocked(k)
	}
}

// count marks the groups whose SubValue grows fast, whatever the size of their values. Its keys always ascend. A file
// that has them together with the keys before or after them overlaps all older values, which its compaction rewrites.
func (s *bulkSpans) count(changes []change) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range changes {
		if c.sub != SubValue {
			continue
		}
		if s.mu.volume == nil {
			s.mu.volume = map[uint64]int64{}
		}
		s.mu.volume[c.group] += c.bytes
		if s.mu.volume[c.group] >= bulkVolume {
			s.markLocked(c.keyspace)
		}
	}
}

func (s *bulkSpans) markLocked(k keyspace) {
	id := k.group
	values := k.sub == SubValue
	i := 0
	for i < len(s.mu.groups) && s.mu.groups[i].id < id {
		i++
	}
	if i < len(s.mu.groups) && s.mu.groups[i].id == id {
		s.mu.groups[i] = bulkGroup{id: id, values: values || s.mu.groups[i].values}
	} else if len(s.mu.groups) < bulkGroups {
		s.mu.groups = slices.Insert(s.mu.groups, i, bulkGroup{id: id, values: values})
	}
}

// flushed ages the marks.
func (s *bulkSpans) flushed(pebble.FlushInfo) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.volume = nil
	for i := range s.mu.groups {
		s.mu.groups[i].age++
	}
	s.mu.groups = slices.DeleteFunc(s.mu.groups, func(g bulkGroup) bool { return g.age > bulkFlushes })
}

func (s *bulkSpans) setCuts(cuts [][]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.cuts = cuts
}

// policy is a pebble.SpanPolicyFunc: a file that begins at start ends before the returned key.
func (s *bulkSpans) policy(start []byte) (pebble.SpanPolicy, []byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	end := s.bulkEndLocked(start)
	i := slices.IndexFunc(s.mu.cuts, func(cut []byte) bool { return bytes.Compare(start, cut) < 0 })
	if i >= 0 && (end == nil || bytes.Compare(s.mu.cuts[i], end) < 0) {
		end = s.mu.cuts[i]
	}
	return pebble.SpanPolicy{}, end, nil
}

// bulkEndLocked returns the first boundary of a marked group's keyspaces after start, or nil.
func (s *bulkSpans) bulkEndLocked(start []byte) []byte {
	for _, g := range s.mu.groups {
		subs := []byte{SubEntry, SubState, SubState + 1, SubValue, SubValue + 1}
		if !g.values {
			subs = subs[:3]
		}
		for _, sub := range subs {
			if end := GroupKey(g.id, sub); bytes.Compare(start, end) < 0 {
				return end
			}
		}
	}
	return nil
}
