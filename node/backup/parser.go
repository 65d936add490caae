package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/gzip"

	"tidal/node/api"
	"tidal/node/kit/readahead"
)

const (
	bufferSize = 64 << 10
	// maxTrailing bounds what is read after the end of a backup: a device or a pipe may never end.
	maxTrailing = 16 << 20
)

// Errors of a file that cannot be restored.
var (
	ErrNotBackup = errors.New("the file is not a tidal backup")
	ErrTruncated = errors.New("the backup is truncated")
	ErrDamaged   = errors.New("the backup is damaged")
	ErrNewer     = errors.New("the backup needs a newer release of tidal")
	ErrSeveral   = errors.New("the file holds a second backup")
)

// parser reads a backup from its start. After an error it must not be used.
type parser struct {
	header    firstLine
	table     TableHeader     // the current one; zero after a remark
	terms     []api.LeaseTerm // of the current table
	access    []api.Access    // so far
	remarks   []remark        // so far
	discarded map[string]int  // attempts so far, by table
	checksum  string          // set once the trailer is verified
	trailing  int64           // bytes after the trailer

	last, before string // names of the last two tables

	raw     *bufio.Reader // the file
	in      *bufio.Reader // its lines
	sum     hash.Hash     // of the lines before line; nil unless the parser verifies the backup
	line    []byte
	number  int    // line number
	pending bool   // line is read, and not yet parsed
	key     string // of the current table's last row
}

// newParser reads the header of a backup that was verified before. So it does not compute the checksum again.
func newParser(r io.Reader) (*parser, error) {
	raw := bufio.NewReaderSize(r, bufferSize)
	p := &parser{raw: raw, in: raw, discarded: map[string]int{}}
	if isCompressed(raw) {
		p.in = bufio.NewReaderSize(&members{raw: raw}, bufferSize)
	}
	return p, p.readHeader()
}

// isCompressed is false for a backup that somebody has decompressed.
func isCompressed(raw *bufio.Reader) bool {
	start, _ := raw.Peek(len(gzipMagic)) // the next Peek reports an error
	return string(start) == gzipMagic
}

func (p *parser) readHeader() error {
	switch start, err := p.in.Peek(len(magic)); {
	case err != nil && !errors.Is(err, io.EOF):
		return p.readError(err)
	case len(start) == 0:
		return fmt.Errorf("%w: it is empty", ErrNotBackup)
	case string(start) != magic:
		return fmt.Errorf("%w: it begins with %q", ErrNotBackup, start)
	}
	if err := p.readLine(); err != nil {
		return err
	}
	switch err := json.Unmarshal(p.line, &p.header); {
	case p.header.Format > Format:
		return fmt.Errorf("%w: it has format %d, and this release reads up to format %d", ErrNewer, p.header.Format, Format)
	case err != nil:
		return p.damaged("%v", err)
	case p.header.Format < 1:
		return p.damaged("there is no format %d", p.header.Format)
	case bytes.HasSuffix(p.line, []byte("\r\n")):
		return p.damaged("its line endings were converted to CRLF")
	}
	return nil
}

// nextTable skips the rest of the current table. It returns false after the trailer.
func (p *parser) nextTable() (bool, error) {
	for {
		for _, err := range p.rows {
			if err != nil {
				return false, err
			}
		}
		p.pending = false
		var record struct {
			TableHeader
			remark
			trailer
			accessLine
		}
		err := json.Unmarshal(p.line, &record)
		switch {
		case err != nil:
			return false, p.damaged("%v", err)
		case record.SHA256 != "" && p.sum == nil:
			return false, nil
		case record.SHA256 != "":
			return false, p.finish(record.SHA256)
		case record.Access != nil:
			err = p.noteAccess(record.Access)
		case record.remark == remark{}:
			err = p.begin(&record.TableHeader)
			return err == nil, err
		default:
			err = p.note(record.remark)
		}
		if err != nil {
			return false, err
		}
	}
}

// begin makes h the current table.
func (p *parser) begin(h *TableHeader) error {
	switch {
	case api.CheckTable(h.Name) != nil:
		return p.damaged("it is neither a row, a table nor the checksum")
	case h.Name <= p.last:
		return p.damaged("table %s follows table %s", h.Name, p.last)
	case h.Replicas < 0 || h.Replicas > api.MaxReplicas:
		return p.damaged("table %s has %d replicas", h.Name, h.Replicas)
	case h.Incremental && p.header.Base == "":
		return p.damaged("table %s is incremental in a full backup", h.Name)
	}
	p.table = *h
	p.key = ""
	p.before = p.last
	p.last = h.Name
	return p.readTerms()
}

// readTerms checks the history of the current table, and reads its leases.
func (p *parser) readTerms() error {
	h := &p.table
	p.terms = nil
	if h.History == "" && h.Revision == 0 && h.Leases == 0 {
		return nil
	}
	if _, err := h.History.Retention(); err != nil || h.Revision < 1 || h.Leases < 0 || p.header.Format < historyFormat {
		return p.damaged("table %s has history %.20q, revision %d and %d leases in format %d", h.Name, h.History, h.Revision, h.Leases, p.header.Format)
	}
	for range h.Leases {
		if err := p.readLine(); err != nil {
			return err
		}
		term, err := api.ParseLeaseLine(p.line, p.number)
		if err != nil {
			return fmt.Errorf("%w: %s", ErrDamaged, api.AsError(err).Message)
		}
		if n := len(p.terms); n > 0 && term.ID <= p.terms[n-1].ID {
			return p.damaged("the leases are out of order")
		}
		p.terms = append(p.terms, term)
	}
	return nil
}

// note records a remark, which ends the current table.
func (p *parser) note(r remark) error {
	switch name := cmp.Or(r.Discard, r.Missing, r.Stale); {
	case name != r.Discard+r.Missing+r.Stale, name != TableList && api.CheckTable(name) != nil:
		return p.damaged("it does not name one table")
	case r.Discard == "":
		p.remarks = append(p.remarks, r)
	case name != p.table.Name:
		return p.damaged("it discards table %s, which does not precede it", name)
	default:
		p.discarded[name]++
		p.last = p.before
	}
	p.table = TableHeader{}
	return nil
}

// rows yields the remaining rows of the current table.
func (p *parser) rows(yield func(api.Change, error) bool) {
	for !p.pending {
		if err := p.readLine(); err != nil {
			yield(api.Change{}, err)
			return
		}
		p.pending = !bytes.HasPrefix(p.line, []byte(api.RowLinePrefix))
		if p.pending {
			return
		}
		if row, err := p.parseRow(); !yield(row, err) || err != nil {
			return
		}
	}
}

func (p *parser) parseRow() (api.Change, error) {
	row, err := api.ParseRowLine(p.line, p.number)
	if err != nil {
		return api.Change{}, fmt.Errorf("%w: %s", ErrDamaged, api.AsError(err).Message)
	}
	switch {
	case p.table.Name == "":
		return row, p.damaged("a row precedes the first table")
	case row.Key <= p.key:
		return row, p.damaged("the keys are out of order")
	case row.Delete && !p.table.Incremental:
		return row, p.damaged("a full table contains a deletion")
	case p.table.History == "" && (row.Head != nil || len(row.Value) > api.MaxValue || (!row.Delete && api.CheckKey(row.Key) != nil)):
		return row, p.damaged("only a history table can have this row")
	case row.Head != nil && row.Head.Modified > p.table.Revision:
		return row, p.damaged("the row is newer than its table")
	case row.Head != nil && row.Head.Lease != 0 && !hasLease(p.terms, row.Head.Lease):
		return row, p.damaged("the table lacks lease %s", row.Head.Lease)
	}
	p.key = row.Key
	return row, nil
}

// hasLease searches leases that are sorted by id.
func hasLease(terms []api.LeaseTerm, id api.LeaseID) bool {
	_, found := slices.BinarySearchFunc(terms, id, func(t api.LeaseTerm, id api.LeaseID) int { return cmp.Compare(t.ID, id) })
	return found
}

// finish verifies the checksum, and skips what follows it, such as padding or a message of the writing command.
func (p *parser) finish(want string) error {
	if got := hex.EncodeToString(p.sum.Sum(nil)); got != want {
		return p.damaged("the content has the checksum %.12s, not %.12s", got, want)
	}
	rest, err := io.ReadAll(io.LimitReader(p.in, maxTrailing))
	if err == nil || errors.Is(err, errNoMember) {
		var more []byte
		more, err = io.ReadAll(io.LimitReader(p.raw, maxTrailing-int64(len(rest))))
		rest = append(rest, more...)
	}
	switch {
	case bytes.Contains(rest, []byte(magic)) || bytes.Contains(rest, []byte(memberStart)):
		return fmt.Errorf("%w: its data follows the checksum of the first", ErrSeveral)
	case err != nil:
		return p.readError(err)
	}
	p.checksum = want
	p.trailing = int64(len(rest))
	return nil
}

func (p *parser) readLine() error {
	if p.sum != nil {
		p.sum.Write(p.line)
	}
	p.line = p.line[:0]
	p.number++
	for {
		part, err := p.in.ReadSlice('\n')
		p.line = append(p.line, part...)
		switch {
		case len(p.line) > api.MaxRowLine:
			return p.damaged("it is longer than %d bytes", api.MaxRowLine)
		case err == nil:
			return nil
		case !errors.Is(err, bufio.ErrBufferFull):
			return p.readError(err)
		}
	}
}

func (p *parser) readError(err error) error {
	_, corrupt := errors.AsType[flate.CorruptInputError](err)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: it ends in line %d", ErrTruncated, max(p.number, 1))
	case corrupt, errors.Is(err, gzip.ErrChecksum), errors.Is(err, gzip.ErrHeader), errors.Is(err, errNoMember):
		return p.damaged("%v", err)
	}
	return err
}

func (p *parser) damaged(format string, args ...any) error {
	return fmt.Errorf("%w: line %d: %s", ErrDamaged, max(p.number, 1), fmt.Sprintf(format, args...))
}

// verify reads a whole backup and returns its contents, without the size.
func verify(r io.Reader) (Contents, error) {
	raw := bufio.NewReaderSize(r, bufferSize)
	p := &parser{raw: raw, in: raw, sum: sha256.New(), discarded: map[string]int{}}
	if isCompressed(raw) {
		lines := readahead.Start(&members{raw: raw})
		defer lines.Stop()
		p.in = bufio.NewReaderSize(lines, bufferSize)
	}
	if err := p.readHeader(); err != nil {
		return Contents{}, err
	}

	c := Contents{Header: p.header.Header, Excluded: p.header.Excluded, Tables: []Table{}}
	for {
		more, err := p.nextTable()
		if err != nil {
			return Contents{}, err
		}
		if !more {
			break
		}
		t := Table{TableHeader: p.table, discarded: p.discarded[p.table.Name]}
		c.setTerms(t.Name, p.terms)
		for row, err := range p.rows {
			if err != nil {
				return Contents{}, err
			}
			t.count(&row)
		}
		c.Tables = append(c.Tables, t)
	}
	c.Tables = slices.DeleteFunc(c.Tables, func(t Table) bool { return t.discarded < p.discarded[t.Name] })
	for _, r := range p.remarks {
		c.record(r)
	}
	c.SHA256 = p.checksum
	c.Trailing = p.trailing
	c.Access = p.access
	return c, nil
}

const (
	gzipMagic = "\x1f\x8b"
	// memberStart begins each member that writer writes: deflate, without flags and without a time.
	memberStart = gzipMagic + "\x08\x00\x00\x00\x00\x00"
)

// errNoMember ends the members of a file in which something else follows them.
var errNoMember = errors.New("the compressed data is interrupted by other bytes")

// members decompresses a series of gzip members. Unlike gzip.Reader, it leaves the bytes after the last one unread.
type members struct {
	raw    *bufio.Reader
	zip    gzip.Reader
	inside bool
}

func (m *members) Read(p []byte) (int, error) {
	for {
		if !m.inside {
			if err := m.begin(); err != nil {
				return 0, err
			}
		}
		n, err := m.zip.Read(p)
		if !errors.Is(err, io.EOF) {
			return n, err
		}
		m.inside = false
		if n > 0 {
			return n, nil
		}
	}
}

// begin reads the header of the next member.
func (m *members) begin() error {
	switch start, err := m.raw.Peek(len(gzipMagic)); {
	case err != nil:
		return err
	case string(start) != gzipMagic:
		return errNoMember
	}
	err := m.zip.Reset(m.raw)
	m.zip.Multistream(false)
	m.inside = true // after an error, zip repeats it
	return err
}
