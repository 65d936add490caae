package store

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"tidal/node/internal/format/wire"
)

const (
	maxCuts  = 256      // bounds the files into which cutFiles splits a flush
	maxPiece = 32 << 20 // bytes between two cuts, as far as maxCuts allows
)

// levels lists the sstables of each level. Below level 0 they are in key order and do not overlap.
type levels [][]pebble.SSTableInfo

func (d *DB) levels() (levels, error) {
	l, err := d.db.SSTables()
	if err != nil {
		return nil, fmt.Errorf("list the sstables: %w", err)
	}
	return l, nil
}

// from returns the files of a level and of all lower ones.
func (l levels) from(level int) []*pebble.SSTableInfo {
	var out []*pebble.SSTableInfo
	for _, files := range l[level:] {
		for i := range files {
			out = append(out, &files[i])
		}
	}
	return out
}

// overlapping returns the files of a level and of all lower ones that overlap [lo, hi].
func (l levels) overlapping(level int, lo, hi []byte) []*pebble.SSTableInfo {
	var out []*pebble.SSTableInfo
	for ; level < len(l); level++ {
		files := l[level]
		i := 0
		if level > 0 {
			i, _ = slices.BinarySearchFunc(files, lo, func(f pebble.SSTableInfo, key []byte) int { return bytes.Compare(f.Largest.UserKey, key) })
		}
		for ; i < len(files); i++ {
			f := &files[i]
			beyond := bytes.Compare(f.Smallest.UserKey, hi) > 0
			if beyond && level > 0 {
				break
			}
			if !beyond && bytes.Compare(f.Largest.UserKey, lo) >= 0 {
				out = append(out, f)
			}
		}
	}
	return out
}

func sizeOf(files []*pebble.SSTableInfo) (size int64) {
	for _, f := range files {
		size += int64(f.Size)
	}
	return size
}

// shadowed estimates the bytes of files that a number of newer keys make obsolete. A write does not read the row that it
// replaces, so the keys count against the files with the largest rows first. It sorts files.
func shadowed(keys int64, files []*pebble.SSTableInfo) (size int64) {
	entries := func(f *pebble.SSTableInfo) int64 { return max(int64(f.TableStats.NumEntries), 1) }
	slices.SortFunc(files, func(a, b *pebble.SSTableInfo) int {
		return cmp.Compare(int64(b.Size)/entries(b), int64(a.Size)/entries(a))
	})
	for _, f := range files {
		n := min(keys, entries(f))
		keys = keys - n
		size = size + int64(f.Size)*n/entries(f)
	}
	return size
}

// garbage is obsolete data that the compaction of one file would drop.
type garbage struct {
	file       filePlace
	key        []byte // in the file
	gain, cost int64  // estimated bytes that the compaction frees, and that it reads
}

// filePlace identifies a file in a level. A file keeps its number when it moves down.
type filePlace struct {
	number pebble.TableNum
	level  int
}

// garbage returns the garbage below each file that has keys up to a sequence number. known is false while pebble has
// yet to read the statistics of a file.
func (l levels) garbage(newest pebble.SeqNum) (all []garbage, known bool) {
	known = !slices.ContainsFunc(l.from(0), func(f *pebble.SSTableInfo) bool { return f.TableStats.NumEntries == 0 && !f.Virtual })
	for level, files := range l[:len(l)-1] {
		for i := range files {
			if files[i].SmallestSeqNum <= newest {
				all = append(all, l.garbageBelow(level, &files[i]))
			}
		}
	}
	return all, known
}

func (l levels) garbageBelow(level int, f *pebble.SSTableInfo) garbage {
	lo := f.Smallest.UserKey
	hi := f.Largest.UserKey
	stats := f.TableStats
	below := l.overlapping(level+1, lo, hi)
	gain := int64(stats.RangeDeletionsBytesEstimate)
	if level == 0 {
		older := slices.DeleteFunc(l[:1].overlapping(0, lo, hi), func(o *pebble.SSTableInfo) bool { return o.LargestSeqNum >= f.LargestSeqNum })
		below = append(below, older...)
		if stats.NumDeletions > 0 {
			gain += sizeOf(older) // pebble's estimate for deleted ranges leaves level 0 out
		}
	}
	// A set counts half: it may have added its key.
	gain += shadowed(int64(stats.NumEntries+stats.NumDeletions+1)/2, below)
	size := sizeOf(below)
	return garbage{file: filePlace{f.FileNum, level}, key: lo, gain: min(gain, size), cost: size + int64(f.Size)}
}

// excisedGarbage returns the garbage of files from which a range was cut. Such a file stays on the disk until all its
// remaining parts are rewritten. The key is one that never exists: its deletion makes a compaction rewrite the part.
func (d *DB) excisedGarbage(l levels) []garbage {
	parts := map[string][]*pebble.SSTableInfo{}
	for _, f := range l.from(0) {
		if name := f.BackingSSTNum.String() + ".sst"; f.Virtual {
			parts[name] = append(parts[name], f)
		}
	}
	var all []garbage
	for name, files := range parts {
		info, err := d.fs.Stat(d.fs.PathJoin(d.dir, name))
		if err != nil {
			continue // a compaction has replaced it meanwhile
		}
		for _, f := range files {
			key := slices.Concat(f.Smallest.UserKey, make([]byte, wire.MaxStoredKey)) // too long for a row, so it may be deleted
			if bytes.Compare(key, f.Largest.UserKey) < 0 {
				all = append(all, garbage{key: key, gain: info.Size() - sizeOf(files), cost: sizeOf(files)})
			}
		}
	}
	return all
}

// cutFiles makes flushes and compactions end their files where those of the lower levels begin, in pieces of a quarter
// of the free space. A compaction keeps its input until it ends, so a file that spans much data needs as much room.
func (d *DB) cutFiles(l levels, free int64) {
	files := l.from(1)
	slices.SortFunc(files, func(a, b *pebble.SSTableInfo) int { return bytes.Compare(a.Smallest.UserKey, b.Smallest.UserKey) })
	piece := max(min(free/4, maxPiece), sizeOf(files)/maxCuts)
	var cuts [][]byte
	var size int64
	for _, f := range files {
		if size > 0 && size+int64(f.Size) > piece {
			cuts = append(cuts, f.Smallest.UserKey)
			size = 0
		}
		size += int64(f.Size)
	}
	d.bulk.setCuts(cuts)
}
