package clip

import "strings"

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
