package tui

import (
	"testing"

	"tidal/node/api"
)

func TestEventsOfAHealthyRollDoNotReadLikeTrouble(t *testing.T) {
	byAnn := func(request string) api.Event {
		return api.Event{Kind: api.EventAdmin, Node: "a", Client: "ann", Request: request}
	}
	for want, event := range map[string]api.Event{
		"ann asked to check a binary on node a":             byAnn(`POST /v1/node/binary {"sha256":""} (check only)`),
		"ann asked to record roll 1 as done":                byAnn("POST /v1/rolls/1/end (done)"),
		"node c has released its lease for an orderly stop": {Kind: api.EventLeaseEnded, Member: "c", Why: "given up"},
	} {
		if got := sentence(&event); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
