package duration_test

import (
	"strings"
	"testing"
	"time"

	"tidal/node/kit/duration"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"90s": 90 * time.Second, "7d": 168 * time.Hour, "+1d": 24 * time.Hour, "1d12h": 36 * time.Hour, "1.5d": 36 * time.Hour, "-0d1h": -time.Hour,
	} {
		if got, err := duration.Parse(text); got != want || err != nil {
			t.Errorf("%s: %s, %v; want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"", "7", "d", "1d2", "1d1d", "1h1d", "1d-1h", "1 d", "7days", "106752d", "106751d24h", "manual"} {
		if got, err := duration.Parse(text); err == nil {
			t.Errorf("%q was read as %s", text, got)
		}
	}
}

// FuzzParse: what Go's parser takes keeps its meaning, and only a text with days is taken besides.
func FuzzParse(f *testing.F) {
	f.Add("1d12h")
	f.Add("1.5h")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := duration.Parse(text)
		want, goErr := time.ParseDuration(text)
		if !strings.Contains(text, "d") && (got != want || (err == nil) != (goErr == nil)) {
			t.Errorf("%q: %s, %v; Go reads %s, %v", text, got, err, want, goErr)
		}
	})
}
