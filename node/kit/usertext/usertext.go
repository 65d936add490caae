package usertext

import (
	"bufio"
	"bytes"
	"errors"
	"io"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"tidal/node/kit/files"
)

// ErrDamagedUTF16 is the error of a reader whose text has a part of a character, as at the end of a file that was cut off.
var ErrDamagedUTF16 = errors.New("the text is UTF-16 with a damaged character")

// NewReader returns the text of in as UTF-8. A byte order mark decides the encoding, and without one it is unmarked.
func NewReader(in io.Reader, unmarked encoding.Encoding) io.Reader {
	buffered := bufio.NewReader(in)
	decoder := unicode.BOMOverride(unmarked.NewDecoder())

	mark, _ := buffered.Peek(2) // An error comes again with the first read.
	if string(mark) == "\xff\xfe" || string(mark) == "\xfe\xff" {
		decoder = transform.Chain(decoder, refuseReplacement{})
	}
	return transform.NewReader(buffered, decoder)
}

// refuseReplacement fails at U+FFFD, which the decoder of UTF-16 silently puts in the place of a damaged character.
type refuseReplacement struct{ transform.NopResetter }

// Transform implements transform.Transformer.
func (refuseReplacement) Transform(to, from []byte, atEOF bool) (written, read int, _ error) {
	if bytes.Contains(from, []byte("\uFFFD")) {
		return 0, 0, ErrDamagedUTF16
	}
	return transform.Nop.Transform(to, from, atEOF)
}

// Decode returns a text as UTF-8 without a byte order mark.
func Decode(content []byte) []byte {
	// The decoders report no errors. They replace half a character of UTF-16 with U+FFFD.
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	return text
}

// ReadFile decodes a file, pipe or device of at most limit bytes. Errors are *fs.PathError.
func ReadFile(path string, limit int64) ([]byte, error) {
	content, err := files.ReadLimited(path, limit)
	if err != nil {
		return nil, err
	}
	return Decode(content), nil
}
