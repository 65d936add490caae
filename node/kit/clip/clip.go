package clip

import (
	"strconv"
	"strings"
)

const inputBytes = 100

// To returns at most limit bytes of s.
func To(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "")
}

// Marked is To, with an ellipsis after a text that it has shortened.
func Marked(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return To(s, limit) + "…"
}

// Input shortens a user's input for an error message.
func Input(s string) string { return Marked(s, inputBytes) }

// Key returns a row's key for a report: up to limit of its bytes, with the escapes of a Go string. The result does not
// refer to the key's memory.
func Key(key string, limit int) string {
	quoted := strconv.Quote(key[:min(len(key), limit)])
	shown := strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
	if len(key) > limit {
		return shown + "…"
	}
	return shown
}

// Fit makes a text fit for a record of limited size: it replaces invalid UTF-8, and clips the text to
// the given number of bytes, including an ellipsis at its end.
func Fit(text string, most int) string {
	valid := strings.ToValidUTF8(text, "\ufffd")
	if len(valid) <= most {
		return valid
	}

	// Without the ellipsis, a text that ends in "connection re" would look like a defect.
	return Marked(valid, most-len("…"))
}
