package escape

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// JSON escapes the characters that JSON allows in a string, and on which a terminal may act.
func JSON(text string) string {
	var b strings.Builder
	for _, r := range text {
		if r <= '~' || Controls(string(r)) == string(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

// Lines escapes all control characters except newlines.
func Lines(text string) string {
	lines := strings.Split(text, "\n")
	for i, l := range lines {
		lines[i] = Controls(l)
	}
	return strings.Join(lines, "\n")
}

// Printable quotes text that is empty or has unprintable characters.
func Printable(text string) string {
	if text == "" || strings.ContainsFunc(afterPlainPrefix(text), func(r rune) bool { return !strconv.IsPrint(r) || r == utf8.RuneError }) {
		return strconv.Quote(text)
	}
	return text
}

// Controls escapes control characters, format characters and invalid UTF-8, so that untrusted text
// cannot move the cursor, change colours or reverse the text direction.
func Controls(s string) string {
	if rest := afterPlainPrefix(s); !strings.ContainsFunc(rest, harmful) && utf8.ValidString(rest) {
		return s
	}
	var b strings.Builder
	for i := 0; i < len(s); {
		r, n := utf8.DecodeRuneInString(s[i:])
		switch {
		case r == utf8.RuneError && n == 1:
			fmt.Fprintf(&b, `\x%02x`, s[i])
		case harmful(r) && r < 0x100:
			fmt.Fprintf(&b, `\x%02x`, r)
		case harmful(r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteRune(r)
		}
		i += n
	}
	return b.String()
}

// afterPlainPrefix returns the text from its first byte on that is not printable ASCII. Most text has none, and judging
// each of its characters would be a large part of the work of a long list.
func afterPlainPrefix(text string) string {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return text[i:]
		}
	}
	return ""
}

// joiner is the zero-width joiner, which emoji need and which is harmless.
const joiner = '\u200d'

func harmful(r rune) bool {
	isFormat := unicode.Is(unicode.Cf, r) && r != joiner
	isLineBreak := r == '\u2028' || r == '\u2029'
	return unicode.IsControl(r) || isFormat || isLineBreak
}
