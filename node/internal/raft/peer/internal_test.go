package peer

import (
	"errors"
	"testing"

	"tidal/node/internal/format/wire"
)

func TestParseAddressAcceptsOnlyValidForms(t *testing.T) {
	good := map[string]target{
		"https://node-a:8433":         {secure: true, host: "node-a:8433", name: "node-a"},
		"http://127.0.0.1:1":          {host: "127.0.0.1:1", name: "127.0.0.1"},
		"https://[::1]:8433":          {secure: true, host: "[::1]:8433", name: "::1"},
		"https://a.svc.cluster.:8433": {secure: true, host: "a.svc.cluster.:8433", name: "a.svc.cluster"},
	}
	for address, want := range good {
		if got, err := parseAddress(address); err != nil || got != want {
			t.Errorf("%s is read as %+v, %v", address, got, err)
		}
	}
	for _, address := range []string{"", "a:1", "https://a", "https://:1", "ftp://a:1", "https://a:b", "https://[::1:1", "http://a:1:2"} {
		if got, err := parseAddress(address); err == nil {
			t.Errorf("%q is read as %+v", address, got)
		}
	}
}

// A lease renewal neither waits behind forwarded rows nor for room among them.
func TestControlFramesOvertakeForwardedRows(t *testing.T) {
	var q queue
	rows := item{kind: wire.FrameCall, payload: make([]byte, maxQueue-wire.FrameHeader)}
	err := q.push(rows)
	var want []byte
	for _, text := range []string{"first", "second"} {
		err = errors.Join(err, q.push(item{kind: wire.FrameCall, payload: []byte(text), control: true}))
		want = wire.AppendFrame(want, wire.FrameCall, []byte(text))
	}
	want = wire.AppendFrameHeader(want, wire.FrameCall, len(rows.payload))
	if frames, tail := q.take(nil, writeChunk, wire.MaxFrame); err != nil || string(frames) != string(want) || len(tail) != len(rows.payload) {
		t.Errorf("%q and %d bytes, %v", frames, len(tail), err)
	}
}
