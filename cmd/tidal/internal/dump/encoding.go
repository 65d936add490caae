package dump

import (
	"bufio"
	"fmt"
	"io"
	"strings"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"

	"tidal/cmd/tidal/internal/shell"
)

// Encoding is an encoding with one byte for each character, or UTF-8 if it is zero.
type Encoding struct{ charset encoding.Encoding }

// ParseEncoding reads a name such as windows-1252, iso-8859-15 or macintosh. The empty name is UTF-8.
func ParseEncoding(name string) (Encoding, error) {
	plain := func(s string) string {
		return strings.NewReplacer("-", "", "_", "", " ", "").Replace(strings.ToLower(s))
	}
	if name == "" || plain(name) == "utf8" {
		return Encoding{}, nil
	}
	for _, charset := range charmap.All {
		if plain(fmt.Sprint(charset)) == plain(name) {
			return Encoding{charset}, nil
		}
	}
	return Encoding{}, shell.WithHint(fmt.Errorf("unknown --encoding %q", name),
		"use a name such as windows-1252, iso-8859-15 or macintosh, or convert the file to UTF-8 with iconv")
}

func (e Encoding) decode(in io.Reader) io.Reader {
	if e.charset == nil {
		return in
	}
	return e.charset.NewDecoder().Reader(in)
}

// Unmarked returns the text after a byte order mark as UTF-8, and whether there was one. PowerShell's redirection and
// Excel's "Unicode text" write UTF-16.
func Unmarked(in *bufio.Reader) (text *bufio.Reader, marked bool, err error) {
	head, err := peek(in, len(shell.ByteOrderMark))
	switch mark := string(head); {
	case mark == shell.ByteOrderMark:
		_, err = in.Discard(len(mark))
		return in, true, err
	case strings.HasPrefix(mark, "\xff\xfe"), strings.HasPrefix(mark, "\xfe\xff"):
		return bufio.NewReaderSize(unicode.UTF16(unicode.LittleEndian, unicode.ExpectBOM).NewDecoder().Reader(in), in.Size()), true, nil
	}
	return in, false, err
}
