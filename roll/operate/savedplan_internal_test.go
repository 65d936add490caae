package operate

import (
	"strings"
	"testing"
)

func TestSavedPlansLoadOrNameTheirDefect(t *testing.T) {
	if p, err := parsePlan([]byte("\ufeff" + "{\r\n\"cluster\": \"dev\"}\r\n")); err != nil || p.Cluster != "dev" {
		t.Errorf("with a byte order mark: %+v, %v", p, err)
	}
	for text, cause := range map[string]string{
		"\n":                             "empty",
		"{\n\"format\": 1,\n}":           "line 3: invalid character '}'",
		"{\n“format”: 1}":                "line 2: U+201C",
		"{\n\"format\": \"1\"}":          "line 2: field format cannot hold this string",
		`{"made":"2026-01-31 12:00:00"}`: "is not of the form",
	} {
		if _, err := parsePlan([]byte(text)); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q: %v, want %q", text, err, cause)
		}
	}
}
