package archive

import (
	"bufio"
	"bytes"
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/files"
)

const (
	// sortBytes is the memory for changes that are not on the disk yet.
	sortBytes      = 16 << 20
	recordOverhead = 128
	readBuffer     = 16 << 10
)

// record is one change of a row in the sorter. Records arrive in revision order, and leave in key
// order.
type record struct {
	table api.TableID
	key   string
	recordHead
	line []byte // as api.AppendChange writes it
}

// recordHead precedes the key and the line in the file.
type recordHead struct {
	Revision, TTL int64
	// Order numbers the records as they arrive. The revision is not enough to order them, because a
	// transaction may change a row twice.
	Order               uint64
	KeyBytes, LineBytes uint32
}

// sorter finds the last change of each row, in bounded memory. It sorts chunks, and merges them as
// they are read.
type sorter struct {
	limit int
	// settled returns the last revision of a table that is certain to be part of the result. If a
	// row changes several times up to that revision, only its last change has to be kept.
	settled func(api.TableID) int64

	records []record
	bytes   int
	count   uint64

	file   *os.File // nil until the first chunk is full
	size   int64
	chunks map[api.TableID][]*io.SectionReader
}

func (s *sorter) add(table api.TableID, revision, ttl int64, c *api.Change) error {
	s.count++
	r := record{
		table:      table,
		key:        c.Key,
		recordHead: recordHead{Revision: revision, TTL: ttl, Order: s.count},
		line:       api.AppendChange(nil, c),
	}
	s.records = append(s.records, r)
	s.bytes += recordOverhead + len(r.key) + cap(r.line)
	if s.bytes < s.limit {
		return nil
	}
	return s.spill()
}

// spill sorts the records that are in memory and moves them to the temporary file, as one chunk per
// table.
func (s *sorter) spill() (err error) {
	if s.file == nil && len(s.records) > 0 {
		s.chunks = map[api.TableID][]*io.SectionReader{}
		if s.file, err = files.Unnamed(""); err != nil {
			return noRoom(err)
		}
	}
	slices.SortFunc(s.records, func(a, b record) int {
		return cmp.Or(cmp.Compare(a.table, b.table), cmp.Compare(a.key, b.key), cmp.Compare(a.Order, b.Order))
	})
	for rest := s.records; len(rest) > 0 && err == nil; {
		n := 1
		for n < len(rest) && rest[n].table == rest[0].table {
			n++
		}
		err = s.writeChunk(rest[:n])
		rest = rest[n:]
	}
	s.records = nil
	s.bytes = 0
	return noRoom(err)
}

func (s *sorter) writeChunk(records []record) error {
	table := records[0].table
	start := s.size
	out := bufio.NewWriter(io.NewOffsetWriter(s.file, start))
	settled := s.settled(table)
	var head []byte
	for i := range records {
		r := &records[i]
		if i+1 < len(records) && records[i+1].key == r.key && records[i+1].Revision <= settled {
			continue
		}
		r.KeyBytes = uint32(len(r.key))
		r.LineBytes = uint32(len(r.line))
		head, _ = binary.Append(head[:0], binary.LittleEndian, &r.recordHead) // cannot fail for a type of fixed size
		head = append(head, r.key...)
		_, _ = out.Write(head) // Flush returns any write error
		_, _ = out.Write(r.line)
		s.size += int64(len(head) + len(r.line))
	}
	s.chunks[table] = append(s.chunks[table], io.NewSectionReader(s.file, start, s.size-start))
	return out.Flush()
}

// ErrNoRoom is wrapped by errors about the temporary file of a restore.
var ErrNoRoom = errors.New("the directory for temporary files has no room")

func noRoom(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrNoRoom, err)
}

func (s *sorter) close() {
	if s.file != nil {
		_ = s.file.Close() // its content is not needed
	}
}

// each calls f with the last change of each row of table, in key order, until f returns false. It
// considers only records with Order > skipped and Revision <= through. The change is valid only
// during the call of f. The caller must have called spill after the last add.
func (s *sorter) each(table api.TableID, skipped uint64, through int64, f func(c api.Change, ttl int64) bool) error {
	var readers chunkHeap
	for _, chunk := range s.chunks[table] {
		r := &chunkReader{in: bufio.NewReaderSize(io.NewSectionReader(chunk, 0, chunk.Size()), readBuffer)}
		if err := r.advance(); err != nil {
			return err
		}
		heap.Push(&readers, r)
	}

	var key, line []byte
	for len(readers) > 0 {
		key = append(key[:0], readers[0].key...)
		line = line[:0]
		var ttl int64
		for len(readers) > 0 && bytes.Equal(readers[0].key, key) {
			var err error
			if r := readers[0]; r.Order > skipped && r.Revision <= through {
				line, err = r.readLine(line)
				ttl = r.TTL
			}
			if err = cmp.Or(err, readers.advance()); err != nil {
				return err
			}
		}

		if len(line) == 0 {
			continue
		}
		c, err := api.ParseRowLine(line, 1)
		if err != nil || !f(c, ttl) {
			return err
		}
	}
	return nil
}

// chunkReader iterates over the records of one sorted chunk. It reads the head and the key of each
// record, and the line only on demand.
type chunkReader struct {
	recordHead

	in  *bufio.Reader
	key []byte
}

// advance moves to the next record of the chunk. It returns io.EOF after the last one.
func (r *chunkReader) advance() error {
	if _, err := r.in.Discard(int(r.LineBytes)); err != nil {
		return err
	}
	if err := binary.Read(r.in, binary.LittleEndian, &r.recordHead); err != nil {
		return err
	}
	r.key = slices.Grow(r.key[:0], int(r.KeyBytes))[:r.KeyBytes]
	_, err := io.ReadFull(r.in, r.key)
	return err
}

func (r *chunkReader) readLine(buffer []byte) ([]byte, error) {
	buffer = slices.Grow(buffer[:0], int(r.LineBytes))[:r.LineBytes]
	r.LineBytes = 0
	_, err := io.ReadFull(r.in, buffer)
	return buffer, err
}

// chunkHeap merges chunks. It is a min-heap of their readers, ordered by their current records.
type chunkHeap []*chunkReader

func (h *chunkHeap) advance() error {
	err := (*h)[0].advance()
	if errors.Is(err, io.EOF) {
		heap.Pop(h)
		return nil
	}
	heap.Fix(h, 0)
	return err
}

func (h *chunkHeap) Len() int      { return len(*h) }
func (h *chunkHeap) Swap(i, j int) { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }

func (h *chunkHeap) Less(i, j int) bool {
	a := (*h)[i]
	b := (*h)[j]
	return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(a.Order, b.Order)) < 0
}

func (h *chunkHeap) Push(x any) {
	if r, ok := x.(*chunkReader); ok {
		*h = append(*h, r)
	}
}

func (h *chunkHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
