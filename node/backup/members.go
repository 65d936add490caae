package backup

import (
	"bufio"
	"errors"
	"io"

	"github.com/klauspost/compress/gzip"
)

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
