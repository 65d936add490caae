package rowfile

import (
	"cmp"
	"fmt"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/unicode"

	"tidal/node/kit/fault"
)

// ParseEncoding looks up a name such as windows-1252, iso-8859-15 or macintosh. The empty name is UTF-8.
func ParseEncoding(name string) (encoding.Encoding, error) {
	found, err := ianaindex.IANA.Encoding(cmp.Or(name, "utf-8"))
	if err != nil || found == nil {
		return nil, fault.WithHint(fmt.Errorf("unknown --encoding %q", name),
			"use a name such as utf-8, windows-1252, iso-8859-15 or macintosh, or convert the file to UTF-8 with iconv")
	}

	// The decoder for UTF-8 would silently replace the invalid bytes, which a load must refuse.
	if found == unicode.UTF8 {
		return encoding.Nop, nil
	}
	return found, nil
}
