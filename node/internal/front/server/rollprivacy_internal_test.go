package server

import (
	"encoding/json"
	"strings"
	"testing"

	"tidal/node/api"
)

func TestNoPartOfARollQuotesItsCommandToOtherRoles(t *testing.T) {
	t.Parallel()
	whole := api.Roll{
		Why:    "secret of the reason",
		Plan:   json.RawMessage(`{"options":{"command":"restart --token secret"}}`),
		Report: json.RawMessage(`{"why":"secret of the report"}`),
		Nodes: []api.RollNode{{
			Node: "a",
			Note: "secret of the note",
			Data: json.RawMessage(`{"before":"a.1","command_failure":"secret of the output"}`),
		}},
	}

	shown, err := json.Marshal(withoutCommands(whole))
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(shown), "secret") || !strings.Contains(string(shown), `"before":"a.1"`) {
		t.Errorf("another role sees %s", shown)
	}
}
