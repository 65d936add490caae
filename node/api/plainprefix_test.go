package api_test

import (
	"encoding/json"
	"strings"
	"testing"

	"tidal/node/api"
)

// This test compares the parser's scan of eight bytes at a time with encoding/json.
func TestFastScanAgreesWithJSONOnEveryByte(t *testing.T) {
	for ch := range rune(256) {
		for at := range 17 {
			line := []byte(`{"key":"k","value":"` + strings.Repeat("n", at) + string(ch) + `nnnnnnnnnnnnnnnn"}`)
			var want struct{ Value string }
			bad := json.Unmarshal(line, &want)
			if got, err := api.ParseChanges(line, 1); (err == nil) != (bad == nil) || (err == nil && string(got[0].Value) != want.Value) {
				t.Fatalf("%q: %v, %v; encoding/json has %q, %v", line, got, err, want.Value, bad)
			}
		}
	}
}
