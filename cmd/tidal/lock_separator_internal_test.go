package main

import (
	"slices"
	"strings"
	"testing"

	"tidal/node/kit/fault"
)

func TestLockRefusesALineWhoseCommandWouldLoseOrGainWords(t *testing.T) {
	for line, want := range map[string]string{
		"lock jobs -- echo rm precious":           "NAME is missing before --",
		"lock jobs --holder me -- echo rm a":      "NAME is missing before --",
		"lock -- nice echo rm precious":           "TABLE and NAME are missing before --",
		"lock jobs nightly rm -- echo precious":   `unexpected argument "rm" before --`,
		"lock jobs nightly git checkout -- notes": `unexpected argument "git" before --`,
		"lock jobs nightly migrate --timeout 5m":  `-- is missing before the command "migrate"`,
	} {
		_, err := parse((&app{}).root(), strings.Fields(line))
		if fault.CodeOf(err) != fault.Usage || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want a usage error with %q", line, err, want)
		}
	}
}

func TestLockKeepsItsReleasedForms(t *testing.T) {
	for line, want := range map[string]string{
		"lock jobs nightly -- git checkout -- notes":    "jobs nightly git checkout -- notes",
		"lock --ttl 5s jobs --no-wait nightly -- ls -l": "jobs nightly ls -l",
		"lock jobs nightly --ttl 5s -- sleep --ttl":     "jobs nightly sleep --ttl",
		"--cluster prod lock jobs nightly -- true":      "jobs nightly true",
		"lock jobs --help -- true":                      "jobs true",
	} {
		parsed, err := parse((&app{}).root(), strings.Fields(line))
		if got := strings.Join(parsed.args, " "); err != nil || got != want {
			t.Errorf("%s: got %q and %v, want %q", line, got, err, want)
		}
	}
}

// withLockSeparator moves the command "true" of a line of `tidal lock` to its end, behind "--". The tests of all
// commands append their flags to a line.
func withLockSeparator(words []string) []string {
	command := slices.Index(words, "true")
	if !slices.Contains(words, "lock") || command < 0 || slices.Contains(words, "--") {
		return words
	}
	return slices.Concat(words[:command], words[command+1:], []string{"--", "true"})
}
