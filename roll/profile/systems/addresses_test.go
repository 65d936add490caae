package systems_test

import (
	"fmt"
	"strings"
	"testing"

	"tidal/roll/profile/systems"
)

func TestPoolersAreReadAsPeopleTypeThem(t *testing.T) {
	for text, want := range map[string]string{
		"":                          "[]",
		"one":                       "[one:6432]",
		" one,two:06433;\r\nthree ": "[one:6432 two:6433 three:6432]",
		"[fd00::1]:1, [fd00::2]":    "[[fd00::1]:1 [fd00::2]:6432]",
		"one, ONE:6432":             "has ONE:6432 twice",
		"one:0":                     "want HOST:PORT",
		"one:65536":                 "want HOST:PORT",
		"fd00::1":                   "want HOST:PORT",
		"root@one":                  "want HOST:PORT",
		"postgres://one:6432":       "want HOST:PORT",
		"-oProxyCommand":            "want HOST:PORT",
	} {
		poolers, err := systems.ParsePoolers(text)
		got := fmt.Sprint(poolers)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func FuzzPoolers(f *testing.F) {
	f.Add("one, two:6433, [fd00::1]")
	f.Fuzz(func(t *testing.T, text string) {
		poolers, _ := systems.ParsePoolers(text)
		for _, address := range poolers {
			again, err := systems.ParseAddress(address.String(), "")
			if err != nil || again != address || strings.ContainsAny(address.Host, " '\"$`;&|<>()*?\\") {
				t.Errorf("%q gives %#v, and then %#v, %v", text, address, again, err)
			}
		}
	})
}
