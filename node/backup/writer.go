package backup

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"

	"tidal/node/api"
)

// errSpoolFailed reports that a table must be written again, which then needs no spool.
var errSpoolFailed = errors.New("the temporary file cannot be written")

// writer writes a backup as a series of gzip members. A table is completed in a spool file first, so that one whose
// export breaks off leaves no trace, also in a pipe. Without a spool it is discarded by a remark.
type writer struct {
	out      io.Writer
	spool    *os.File      // may be nil
	buffer   *bufio.Writer // writes to spool or out
	zip      *gzip.Writer  // writes to buffer
	sum      hash.Cloner   // of the lines in out
	contents Contents
}

// newWriter writes the header of a backup.
func newWriter(out io.Writer, spool *os.File, h Header, excluded ...string) (*writer, error) {
	sum, ok := sha256.New().(hash.Cloner)
	if !ok {
		return nil, fmt.Errorf("clone a checksum: %w", errors.ErrUnsupported)
	}
	zip, err := gzip.NewWriterLevel(nil, gzip.BestSpeed)
	if err != nil {
		return nil, err
	}
	h.Format = max(h.Format, firstFormat)
	w := &writer{spool: spool, buffer: bufio.NewWriterSize(nil, bufferSize), zip: zip, sum: sum}
	w.contents = Contents{Header: h, Excluded: excluded, Tables: []Table{}}
	w.out = writerFunc(func(p []byte) (int, error) {
		w.contents.Size += int64(len(p))
		return out.Write(p)
	})
	return w, writeLine(w, firstLine{h, excluded})
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// table writes a table with its leases. If rows yields an error, the backup does not have the table.
func (w *writer) table(h TableHeader, rows Rows, terms ...api.LeaseTerm) error {
	h.Leases = len(terms)
	t := Table{TableHeader: h}
	fill := func(lines io.Writer) error {
		if err := json.NewEncoder(lines).Encode(h); err != nil {
			return err
		}
		var line []byte
		for _, term := range terms {
			line = api.AppendLeaseTerm(line[:0], term)
			if _, err := lines.Write(line); err != nil {
				return err
			}
		}
		for row, err := range rows {
			if err != nil {
				return err
			}
			t.count(&row)
			line = api.AppendChange(line[:0], &row)
			if _, err := lines.Write(line); err != nil {
				return err
			}
		}
		return nil
	}
	var err error
	if w.spool != nil {
		err = w.spooled(fill)
	} else if err = w.member(w.out, w.sum, fill); err != nil {
		return cmp.Or(w.remark(remark{Discard: h.Name}), err)
	}
	if err == nil {
		w.contents.Tables = append(w.contents.Tables, t)
		w.contents.setTerms(h.Name, terms)
	}
	return err
}

// remark writes a remark.
func (w *writer) remark(r remark) error {
	w.contents.record(r)
	return writeLine(w, r)
}

// finish writes the trailer.
func (w *writer) finish() (Contents, error) {
	w.contents.SHA256 = hex.EncodeToString(w.sum.Sum(nil))
	err := writeLine(w, trailer{w.contents.SHA256})
	return w.contents, err
}

// writeLine writes a member of one line.
func writeLine[T firstLine | accessLine | remark | trailer](w *writer, line T) error {
	return w.member(w.out, w.sum, func(lines io.Writer) error { return json.NewEncoder(lines).Encode(line) })
}

// member compresses the lines that fill writes. It completes the member even if fill fails.
func (w *writer) member(to, sum io.Writer, fill func(lines io.Writer) error) error {
	w.buffer.Reset(to)
	w.zip.Reset(w.buffer)
	err := fill(io.MultiWriter(sum, w.zip))
	return cmp.Or(w.zip.Close(), w.buffer.Flush(), err)
}

// spooled appends the lines that fill writes, unless fill fails.
func (w *writer) spooled(fill func(lines io.Writer) error) error {
	sum, err := w.sum.Clone()
	if err != nil {
		return err
	}
	var size int64
	err = w.member(writerFunc(func(p []byte) (int, error) {
		n, failed := w.spool.WriteAt(p, size)
		size += int64(n)
		if failed != nil {
			return n, errSpoolFailed
		}
		return n, nil
	}), sum, fill)
	if errors.Is(err, errSpoolFailed) {
		_ = w.spool.Truncate(0) // the backup itself may need the space
		w.spool = nil
	}
	if err != nil {
		return err
	}
	w.sum = sum
	_, err = io.Copy(w.out, io.NewSectionReader(w.spool, 0, size))
	return err
}
