package archive

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"tidal/node/api"
)

const (
	segmentMagic = `{"tidal_archive":`
	// maxLine limits the length of a line. It is far more than a row needs, because the line with
	// the settings holds all grants and keys.
	maxLine = 64 << 20
)

// ErrNewer is wrapped by the error about a format that only a later release knows.
var ErrNewer = errors.New("the archive needs a newer release of tidal")

// segmentWriter builds a segment in memory. It remembers the first write error, which finish returns.
type segmentWriter struct {
	stored      bytes.Buffer
	encrypted   io.WriteCloser
	zip         *gzip.Writer
	text        *bufio.Writer
	row         []byte
	lines       int
	settingsSum string // the checksum of the settings in this segment, or "" if it has none
	err         error
}

func newSegmentWriter(h header, to Recipients) (*segmentWriter, error) {
	w := &segmentWriter{}
	var err error
	if w.encrypted, err = to.Encrypt(&w.stored); err != nil {
		return nil, err
	}
	if w.zip, err = gzip.NewWriterLevel(w.encrypted, gzip.BestSpeed); err != nil {
		return nil, err
	}
	w.text = bufio.NewWriter(w.zip)
	h.Format = max(h.Format, firstFormat)
	return w, json.NewEncoder(w.text).Encode(h)
}

func (w *segmentWriter) add(l line) {
	var err error
	switch {
	case l.Row != nil:
		w.row = api.AppendChange(w.row[:0], l.Row)
		_, err = w.text.Write(w.row)
	case l.Lease != nil:
		w.row = api.AppendLeaseTerm(w.row[:0], *l.Lease)
		_, err = w.text.Write(w.row)
	default:
		err = json.NewEncoder(w.text).Encode(l)
	}
	w.lines++
	w.err = cmp.Or(w.err, err)
}

func (w *segmentWriter) full() bool { return w.stored.Len() >= partBytes }

// finish returns the content of the object.
func (w *segmentWriter) finish(end trailer) ([]byte, error) {
	w.add(line{End: &end})
	err := cmp.Or(w.err, w.text.Flush(), w.zip.Close(), w.encrypted.Close())
	return w.stored.Bytes(), err
}

// segmentParser reads the lines of a segment. It validates each line by itself; the caller must
// check that the lines come in a valid order.
type segmentParser struct {
	header

	lines  *bufio.Scanner
	number int // the number of the current line
}

// newSegmentParser reads the header of a segment that is decrypted and decompressed.
func newSegmentParser(r io.Reader) (*segmentParser, error) {
	p := &segmentParser{lines: bufio.NewScanner(r)}
	p.lines.Buffer(nil, maxLine)
	text, err := p.next()
	if err != nil {
		return nil, err
	}
	if !bytes.HasPrefix(text, []byte(segmentMagic)) {
		return nil, errors.New("it is not a segment of an archive")
	}
	switch err = json.Unmarshal(text, &p.header); {
	case p.Format > format:
		return nil, fmt.Errorf("%w: it has format %d, and this release reads up to format %d", ErrNewer, p.Format, format)
	case err != nil:
		return nil, fmt.Errorf("line 1: %w", err)
	case p.Format < 1:
		return nil, fmt.Errorf("there is no format %d", p.Format)
	}
	return p, nil
}

func (p *segmentParser) next() ([]byte, error) {
	p.number++
	if !p.lines.Scan() || p.lines.Err() != nil {
		return nil, fmt.Errorf("it breaks off in line %d: %w", p.number, cmp.Or(p.lines.Err(), io.ErrUnexpectedEOF))
	}
	return p.lines.Bytes(), nil
}

// each calls f for the lines between the header and the trailer, and returns the trailer. A row is
// valid during the call.
func (p *segmentParser) each(f func(*line) error) (trailer, error) {
	for {
		text, err := p.next()
		if err != nil {
			return trailer{}, err
		}
		l, err := p.parse(text)
		if err == nil && l.End != nil {
			return *l.End, p.checkEnd()
		}
		if err == nil {
			err = f(&l)
		}
		if err != nil {
			return trailer{}, err
		}
	}
}

// checkEnd returns an error if data follows the trailer. Reading to the end also makes gzip and age
// verify their checksums.
func (p *segmentParser) checkEnd() error {
	if p.lines.Scan() {
		return errors.New("data follows its last line")
	}
	return p.lines.Err()
}

func (p *segmentParser) parse(text []byte) (l line, _ error) {
	switch {
	case bytes.HasPrefix(text, []byte(api.RowLinePrefix)):
		row, err := api.ParseRowLine(text, p.number)
		if err != nil {
			return l, errors.New(api.AsError(err).Message)
		}
		return line{Row: &row}, nil
	case bytes.HasPrefix(text, []byte(api.LeaseLinePrefix)):
		term, err := api.ParseLeaseLine(text, p.number)
		if err != nil {
			return l, errors.New(api.AsError(err).Message)
		}
		return line{Lease: &term}, nil
	}

	if err := json.Unmarshal(text, &l); err != nil {
		return l, fmt.Errorf("line %d: %w", p.number, err)
	}
	fields := []bool{l.Settings != nil, l.Copy != nil, l.Table != 0, l.Revision != nil, l.Through != 0, l.Behind != nil, l.Dropped != 0, l.End != nil}
	setFields := 0
	for _, isSet := range fields {
		if isSet {
			setFields++
		}
	}
	if setFields != 1 {
		return l, fmt.Errorf("line %d is of no known kind", p.number)
	}
	if l.Copy != nil && !l.Copy.isValid() {
		return l, fmt.Errorf("line %d: the copy has a wrong name", p.number)
	}
	return l, nil
}

// isValid reports whether the names are safe to use in paths and requests.
func (c *tableCopy) isValid() bool {
	hasBadPart := slices.ContainsFunc(c.Parts, func(p part) bool { return !isPartName(p.Name) })
	hasBadTable := slices.ContainsFunc(c.Tables, func(t copiedTable) bool {
		return api.CheckTable(t.Name) != nil || t.ID == 0 || t.Revision < 0
	})
	return len(c.Parts) > 0 && !hasBadPart && !hasBadTable
}
