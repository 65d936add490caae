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
		"ann checked a binary on node a":                    byAnn(`POST /v1/node/binary {"sha256":""} (check only)`),
		"ann finished roll 1":                               byAnn("POST /v1/rolls/1/end (done)"),
		"node c has released its lease for an orderly stop": {Kind: api.EventLeaseEnded, Member: "c", Why: "given up"},
	} {
		if got := sentence(&event); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOnlyStepsThatOtherEventsSumUpAreDetails(t *testing.T) {
	for _, c := range []struct {
		request, failure string
		want             bool
	}{
		{`POST /v1/nodes/b/drain {"ttl":"30s","roll":7}`, "", true},
		{`POST /v1/nodes/b/drain {"ttl":"30s"}`, "", false},
		{"PUT /v1/node/binary", "", true},
		{"DELETE /v1/tables/t", "", true},
		{"DELETE /v1/tables/t", "conflict", false},
		{"PUT /v1/tables/binary/limits {}", "", false},
	} {
		event := api.Event{Kind: api.EventAdmin, Node: "a", Request: c.request, Why: c.failure}
		if got := isDetail(&event); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
