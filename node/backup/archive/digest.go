package archive

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/kit/files"
)

// sumBytes is the number of bytes of each value's SHA-256 that a digest keeps.
const sumBytes = 16

var errTooLarge = errors.New("the table is too large for this scan")

// digest has the keys of a table without history, each with the checksum of its value. The archiver
// cannot decrypt what it has stored, so it finds the changes of such a table by comparing the rows
// with a digest.
type digest struct {
	sums  rowList
	bytes int64  // the total size of the table's keys and values
	index uint64 // the table's position in its raft log
}

// add appends a row to the digest, and returns the checksum of its value.
func (d *digest) add(row api.Change) ([]byte, error) {
	sum := sha256.Sum256(row.Value)
	d.bytes += int64(len(row.Key) + len(row.Value))
	return sum[:sumBytes], d.sums.add(api.Change{Key: row.Key, Value: sum[:sumBytes]})
}

// close releases the digest's temporary file. It does nothing if d is nil.
func (d *digest) close() {
	if d != nil {
		d.sums.close()
	}
}

// recording returns an iterator that yields the same rows, and adds each of them to the digest.
func (d *digest) recording(rows backup.Rows) backup.Rows {
	return func(yield func(api.Change, error) bool) {
		for row, err := range rows {
			if err == nil {
				_, err = d.add(row)
			}
			if !yield(row, err) || err != nil {
				return
			}
		}
	}
}

// compare fills the digest from rows, and appends to changes every row that was added, changed or
// deleted since the earlier digest. It returns errTooLarge if the rows exceed maxBytes.
func (d *digest) compare(earlier *digest, rows backup.Rows, changes *rowList, maxBytes int64) error {
	old := earlier.sums.first()
	for row, err := range rows {
		if err != nil {
			return err
		}
		sum, err := d.add(row)
		if err != nil {
			return err
		}
		if d.bytes > maxBytes {
			return errTooLarge
		}
		if err = compareRow(old, row, sum, changes); err != nil {
			return err
		}
	}
	for ; old.valid; old.advance() {
		if err := changes.add(api.Change{Key: old.row.Key, Delete: true}); err != nil {
			return err
		}
	}
	return old.err
}

// compareRow advances old, the cursor in the earlier digest, past the key of row. It appends a
// delete to changes for each smaller key that it passes. It then appends row itself, unless the
// earlier digest has the same key with the checksum sum.
func compareRow(old *rowCursor, row api.Change, sum []byte, changes *rowList) error {
	for ; old.valid && old.row.Key < row.Key; old.advance() {
		if err := changes.add(api.Change{Key: old.row.Key, Delete: true}); err != nil {
			return err
		}
	}
	if old.valid && old.row.Key == row.Key {
		same := bytes.Equal(old.row.Value, sum)
		old.advance()
		if same {
			return nil
		}
	}
	return changes.add(row)
}

const (
	// listBuffer is the size at which a list of rows moves from memory to a file. Short lists stay
	// in memory, so that thousands of small tables do not each need a file descriptor.
	listBuffer = 16 << 10
	// listHead is the size of a row's head in a list: the lengths of its key and its value, and a
	// byte for a delete.
	listHead = 9
)

// rowList is a sequence of rows in an unnamed temporary file. It stays in memory if it is short, or
// if no such file can be created.
type rowList struct {
	file   *os.File
	noFile bool
	size   int64  // the number of bytes in the file
	tail   []byte // the last rows, which are not in the file yet
}

func (l *rowList) add(row api.Change) error {
	var deleted byte
	if row.Delete {
		deleted = 1
	}
	l.tail = binary.LittleEndian.AppendUint32(l.tail, uint32(len(row.Key)))
	l.tail = binary.LittleEndian.AppendUint32(l.tail, uint32(len(row.Value)))
	l.tail = append(l.tail, deleted)
	l.tail = append(l.tail, row.Key...)
	l.tail = append(l.tail, row.Value...)
	if len(l.tail) < listBuffer {
		return nil
	}
	if l.file == nil && !l.noFile {
		var err error
		l.file, err = files.Unnamed("")
		l.noFile = err != nil
	}
	if l.noFile {
		return nil
	}
	n, err := l.file.Write(l.tail)
	l.size += int64(n)
	l.tail = l.tail[:0]
	return noRoom(err)
}

// close releases the temporary file, and does nothing if l is nil. A cursor that another goroutine
// still uses gets an error.
func (l *rowList) close() {
	if l != nil && l.file != nil {
		_ = l.file.Close() // its content is not needed
	}
}

// rowCursor iterates over the rows of a rowList.
type rowCursor struct {
	row   api.Change // its value is valid until the next step
	valid bool       // false at the end, and after an error
	err   error

	in     io.Reader
	buffer []byte
}

// first returns a cursor at the first row.
func (l *rowList) first() *rowCursor {
	c := &rowCursor{in: bytes.NewReader(l.tail)}
	if l.file != nil {
		c.in = io.MultiReader(bufio.NewReaderSize(io.NewSectionReader(l.file, 0, l.size), listBuffer), c.in)
	}
	c.advance()
	return c
}

func (c *rowCursor) advance() {
	c.valid = false
	var head [listHead]byte
	if _, err := io.ReadFull(c.in, head[:]); err != nil {
		if !errors.Is(err, io.EOF) {
			c.err = err
		}
		return
	}
	keyBytes := int(binary.LittleEndian.Uint32(head[:]))
	allBytes := keyBytes + int(binary.LittleEndian.Uint32(head[4:]))
	c.buffer = slices.Grow(c.buffer[:0], allBytes)[:allBytes]
	_, c.err = io.ReadFull(c.in, c.buffer)
	c.row = api.Change{Key: string(c.buffer[:keyBytes]), Value: c.buffer[keyBytes:], Delete: head[8] == 1}
	c.valid = c.err == nil
}
