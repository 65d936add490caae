package clip_test

import (
	"testing"

	"tidal/node/kit/clip"
)

func TestOnlyLongTextIsClippedAndNoCharacterIsSplit(t *testing.T) {
	for text, want := range map[string]string{"": "", "abc": "abc", "abcd": "abc…", "abé": "ab…", "aé": "aé"} {
		if got := clip.Marked(text, 3); got != want {
			t.Errorf("%q became %q, want %q", text, got, want)
		}
	}
}
