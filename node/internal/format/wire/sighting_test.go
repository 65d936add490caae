package wire_test

import (
	"reflect"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func TestSightingSurvivesRoundTrip(t *testing.T) {
	want := wire.Sighting{
		Disk: api.DiskID{1, 2}, Incarnation: api.Incarnation{Node: "a", Start: 17, Suffix: 3}, Pass: 80211,
		At: time.Date(2026, 1, 2, 3, 4, 5, 6e6, time.UTC),
	}
	b := wire.AppendSighting(nil, &want)
	if got, err := wire.DecodeSighting(b); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v came back as %+v, %v", want, got, err)
	}
	for cut := range b {
		if _, err := wire.DecodeSighting(b[:cut]); err == nil {
			t.Errorf("cut after %d of %d bytes, and read", cut, len(b))
		}
	}
	b[0] = 2
	if _, err := wire.DecodeSighting(b); err == nil {
		t.Error("a later version was read")
	}
}
