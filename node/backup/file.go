package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/files"
)

// File is a verified backup. It is used by one goroutine, and must be closed.
type File struct {
	Contents

	Name string `json:"file"`

	data   io.ReaderAt // nil after Verify
	closer io.Closer   // may be nil
	parser *parser     // positioned after the last read; nil: at the start
}

// Open reads and verifies the whole backup at path, which may be a pipe: see OpenStream.
func Open(ctx context.Context, path string) (*File, error) {
	data, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	f, err := OpenStream(ctx, path, data)
	if err == nil && f.closer == nil { // it reads data again
		f.closer = data
	} else {
		_ = data.Close() // it was only read
	}
	return f, err
}

// OpenStream is Open for a reader. A regular file must stay open until Close. Any other reader is first copied to a
// temporary file, or else into memory. The error wraps ErrNoRoom if that copy does not fit.
func OpenStream(ctx context.Context, name string, r io.Reader) (*File, error) {
	if section := restOfFile(r); section != nil {
		f, err := Verify(ctx, name, section)
		if err == nil {
			f.data = section
		}
		return f, err
	}
	kept := newCopy()
	f, err := Verify(ctx, name, io.TeeReader(r, kept))
	if err != nil {
		_ = kept.Close() // its content is not needed
		return nil, err
	}
	f.data = kept
	f.closer = kept
	return f, nil
}

// restOfFile returns the unread part of r if that is a regular file, and otherwise nil.
func restOfFile(r io.Reader) *io.SectionReader {
	file, ok := r.(*os.File)
	if !ok {
		return nil
	}
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	at, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return nil
	}
	return io.NewSectionReader(file, at, math.MaxInt64-at)
}

// Verify is OpenStream without a copy, so the rows of the result cannot be read.
func Verify(ctx context.Context, name string, r io.Reader) (*File, error) {
	var size int64
	var failed error // the parser may read on after an error
	contents, err := verify(readerFunc(func(p []byte) (n int, _ error) {
		failed = cmp.Or(failed, ctx.Err())
		if failed == nil {
			n, failed = r.Read(p)
		}
		size += int64(n)
		return n, failed
	}))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	contents.Size = size
	return &File{Contents: contents, Name: name}, nil
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// Close releases the file.
func (f *File) Close() {
	if f.closer != nil {
		_ = f.closer.Close() // nothing in it remains to be saved
	}
}

// table returns the named table, or nil.
func (f *File) table(name string) *Table {
	i, found := slices.BinarySearchFunc(f.Tables, name, func(t Table, name string) int { return strings.Compare(t.Name, name) })
	if !found {
		return nil
	}
	return &f.Tables[i]
}

// rows returns the lines of a table. Tables that are read in name order take one pass.
func (f *File) rows(table string) Rows {
	return func(yield func(api.Change, error) bool) {
		if err := f.read(table, yield); err != nil {
			f.parser = nil
			yield(api.Change{}, fmt.Errorf("%s: %w", f.Name, err))
		}
	}
}

func (f *File) read(table string, yield func(api.Change, error) bool) error {
	if f.data == nil {
		return errors.New("the backup was only verified")
	}
	if f.parser == nil || f.parser.last >= table {
		p, err := newParser(io.NewSectionReader(f.data, 0, f.Size))
		if err != nil {
			return err
		}
		f.parser = p
	}
	for f.parser.table.Name != table || f.parser.discarded[table] < f.table(table).discarded {
		switch more, err := f.parser.nextTable(); {
		case err != nil:
			return err
		case !more || !f.parser.header.Created.Equal(f.Created):
			return errors.New("the file changed after it was verified")
		}
	}
	for row, err := range f.parser.rows {
		if err != nil || !yield(row, nil) {
			return err
		}
	}
	return nil
}

const (
	// maxInMemory bounds the copy of a piped backup if there is no directory for temporary files.
	maxInMemory = 256 << 20
	blockSize   = 1 << 20
)

// ErrNoRoom is wrapped by errors about the copy of a piped backup.
var ErrNoRoom = errors.New("there is no room for a temporary copy of the backup")

// pipeCopy keeps the bytes of a pipe, in a temporary file or else in memory.
type pipeCopy struct {
	file   *os.File
	noFile error    // why file is nil
	blocks [][]byte // all but the last have blockSize bytes
}

func newCopy() *pipeCopy {
	c := &pipeCopy{}
	c.file, c.noFile = files.Unnamed("")
	return c
}

func (c *pipeCopy) Write(p []byte) (n int, err error) {
	if c.file != nil {
		if n, err = c.file.Write(p); err != nil {
			err = fmt.Errorf("%w: %w", ErrNoRoom, err)
		}
		return n, err
	}
	for n < len(p) {
		if len(c.blocks) == 0 || len(c.blocks[len(c.blocks)-1]) == blockSize {
			if len(c.blocks) == maxInMemory/blockSize {
				return n, fmt.Errorf("%w: memory takes up to %d MiB, and there is no temporary file: %w", ErrNoRoom, maxInMemory>>20, c.noFile)
			}
			c.blocks = append(c.blocks, make([]byte, 0, blockSize))
		}
		last := &c.blocks[len(c.blocks)-1]
		part := p[n:min(len(p), n+blockSize-len(*last))]
		*last = append(*last, part...)
		n = n + len(part)
	}
	return n, nil
}

func (c *pipeCopy) ReadAt(p []byte, at int64) (n int, _ error) {
	if c.file != nil {
		return c.file.ReadAt(p, at)
	}
	for n < len(p) {
		block := int((at + int64(n)) / blockSize)
		offset := int((at + int64(n)) % blockSize)
		if block >= len(c.blocks) || offset >= len(c.blocks[block]) {
			return n, io.EOF
		}
		n += copy(p[n:], c.blocks[block][offset:])
	}
	return n, nil
}

func (c *pipeCopy) Close() error {
	c.blocks = nil
	if c.file == nil {
		return nil
	}
	return c.file.Close()
}
