package store

import (
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// uncachedChunk is the size and alignment of an uncached read. The kernel does not read ahead for
// it, so reads of single blocks would each wait for the disk.
const uncachedChunk = 256 << 10

// Open implements vfs.FS. Pebble opens an sstable a second time for a compaction or a long scan, such as a snapshot's.
// While the database is calm, these reads add nothing to the page cache, where they would displace the rows that clients
// read. Under load, the kernel's readahead is worth more.
func (fs pacedFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	fs.pacer.delayStatistics()
	f, err := fs.FS.Open(name, o...)
	if err != nil || !strings.HasSuffix(name, ".sst") || !slices.Contains(o, vfs.SequentialReadsOption) || !fs.pacer.calm() {
		return f, err
	}
	vfs.RandomReadsOption.Apply(f) // no readahead beyond the chunk
	return &uncachedFile{File: f, pacer: fs.pacer, chunk: []byte{}}, nil
}

// uncachedFile reads a file in chunks. It is not safe for concurrent use, like the read handle that owns it.
type uncachedFile struct {
	vfs.File

	pacer *pacer
	chunk []byte // nil once the file has fallen back to ordinary reads
	start int64  // offset of chunk
	end   int64  // of the last read
	// dense is the bytes of the recent reads less the gaps between them. Pebble takes the ascending values of a list for a
	// scan, even if each is alone in its chunk.
	dense int64
}

// ReadAt implements vfs.File.
func (f *uncachedFile) ReadAt(p []byte, offset int64) (n int, err error) {
	gap := max(offset-f.end, f.end-offset)
	f.dense = min(max(f.dense-gap, 0)+int64(len(p)), uncachedChunk)
	f.end = offset + int64(len(p))
	if f.dense < uncachedChunk/2 {
		return f.File.ReadAt(p, offset)
	}
	for n < len(p) {
		at := offset + int64(n)
		if !f.load(at) {
			rest, err := f.File.ReadAt(p[n:], at)
			return n + rest, err
		}
		n += copy(p[n:], f.chunk[at-f.start:])
	}
	return n, nil
}

// load reads the chunk that holds an offset. After any failure the file uses ordinary reads, which report disk errors.
func (f *uncachedFile) load(offset int64) bool {
	holds := func() bool { return offset >= f.start && offset < f.start+int64(len(f.chunk)) }
	if f.chunk == nil || holds() {
		return f.chunk != nil
	}
	if f.pacer.calm() {
		if cap(f.chunk) == 0 {
			f.chunk = alignedBuffer(uncachedChunk)
		}
		f.start = offset - offset%uncachedChunk
		f.chunk = f.chunk[:readUncached(f.File, f.chunk[:uncachedChunk], f.start)]
	}
	if !holds() {
		f.chunk = nil
		vfs.SequentialReadsOption.Apply(f.File)
	}
	return f.chunk != nil
}

// statisticsPause is the delay of each file that pebble opens for statistics during startHold. A read that needs the same
// file waits too, so it is short.
const statisticsPause = 4 * time.Millisecond

// delayStatistics slows the job with which pebble reads the properties of every sstable after Open. At full speed it
// takes a processor from a restart, for a time that grows with the data. Only compactions need its results, and they are held back.
func (p *pacer) delayStatistics() {
	if !p.started.Load() && p.scheduler.held() && collectsStatistics() {
		p.sleep(statisticsPause)
	}
}

// collectsStatistics reports whether the calling goroutine is that job. Pebble can only turn it off for good, and passes
// nothing to the file system that identifies it. TestOpenDelaysStatisticsButNotReads fails if the name changes.
func collectsStatistics() bool {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers[:])])
	for {
		frame, more := frames.Next()
		if found := strings.HasSuffix(frame.Function, ".(*DB).collectTableStats"); found || !more {
			return found
		}
	}
}
