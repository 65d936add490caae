package archive

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"slices"

	"tidal/node/api"
	"tidal/node/kit/files"
)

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
