package clip

import (
	"testing"
)

func TestClippedTextOfTheJournalEndsInAnEllipsisWithinItsLimit(t *testing.T) {
	const limit = 10

	for text, want := range map[string]string{
		"refused":            "refused",
		"connection":         "connection",
		"connection refused": "connect…",
		"a\xffb":             "a\ufffdb",
	} {
		if got := Fit(text, limit); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}
