package api_test

import (
	"testing"

	"tidal/node/api"
)

func TestRouteNamesReplacedDisk(t *testing.T) {
	for want, move := range map[string]api.Transfer{
		"to the new disk of a": {From: []string{"a"}, To: []string{"a"}},
		"from a to d":          {From: []string{"a"}, To: []string{"d"}},
	} {
		if got := move.Route(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
