package wire_test

import (
	"bytes"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func TestAppliedPositionReachesPeersAndNotClients(t *testing.T) {
	plain := api.Response{Found: true, Version: api.Version{Table: 2, Index: 1e9}}
	history := plain
	history.Applied = api.Position{Table: 2, Index: 7}
	for want, sent := range map[api.Position]api.Response{plain.Version: plain, history.Applied: history} {
		got, err := wire.DecodeResponse(wire.AppendResponse(nil, &sent))
		if err != nil || got.Version != sent.Version || got.Committed() != want {
			t.Errorf("got %+v, %v; want the position %s", got, err, want)
		}
	}
	forClient := func(p api.Response) []byte { return wire.AppendClientResponse(nil, &wire.ClientResponse{Response: p}) }
	if !bytes.Equal(forClient(plain), forClient(history)) {
		t.Error("a released client cannot read the response of a history table")
	}
}
