package usertext

import (
	"io"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"tidal/node/limited"
)

// NewReader returns the text of in as UTF-8. A byte order mark decides the encoding, and without one it is unmarked.
func NewReader(in io.Reader, unmarked encoding.Encoding) io.Reader {
	return transform.NewReader(in, unicode.BOMOverride(unmarked.NewDecoder()))
}

// Decode returns a text as UTF-8 without a byte order mark.
func Decode(content []byte) []byte {
	// The decoders report no errors. They replace half a character of UTF-16 with U+FFFD.
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	return text
}

// ReadFile decodes a file, pipe or device of at most limit bytes. Errors are *fs.PathError.
func ReadFile(path string, limit int64) ([]byte, error) {
	content, err := limited.ReadFile(path, limit)
	if err != nil {
		return nil, err
	}
	return Decode(content), nil
}
