package api_test

import (
	"testing"

	"tidal/node/api"
)

func TestOnlyVersionsOfReleasesBelowTheOldestAreTooOld(t *testing.T) {
	for version, want := range map[string]bool{
		"0.1.0":                true,
		"v0.7.9":               true,
		"v0.7.0-devel+5fd30a0": true,
		"v0.8.0-devel+bc802b7": false,
		"0.8.0":                false,
		"v0.10.0":              false,
		"v1.0.0":               false,
		"v0.0.0-snapshot":      false,
		"nightly":              false,
		"":                     false,
	} {
		if got := api.IsTooOld(version); got != want {
			t.Errorf("%q: too old is %t", version, got)
		}
	}
}
