package operate

import (
	"encoding/json"
	"testing"

	"tidal/node/api"
)

func TestHistoryTellsRestartsUpgradesAndRollbacksApart(t *testing.T) {
	for plan, want := range map[string]string{
		`{"options":{}}`: "restart", `{"options":{"version":"0.3.0"}}`: "upgrade to 0.3.0", ``: "-",
		`{"options":{"binary":"0123456789abcdef"}}`:                 "upgrade to 0123456789ab",
		`{"options":{"binary":"01","version":"0.2.0","back":true}}`: "rollback to 0.2.0",
	} {
		if got := PurposeOf(&api.Roll{Plan: json.RawMessage(plan)}).String(); got != want {
			t.Errorf("%s: %q, want %q", plan, got, want)
		}
	}
}
