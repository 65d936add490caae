package kv

import (
	"fmt"
	"testing"

	"tidal/node/api"
)

func TestBodiesOfOneTableLeaveRoomForOthersAndForSmallOnes(t *testing.T) {
	b := New(Options{}).Bodies()
	var flood []Body
	var err error
	for err == nil {
		flood = append(flood, b.For("busy"))
		err = flood[len(flood)-1].Reserve(api.MaxBatch)
	}
	if api.CodeOf(err) != api.CodeTooMany || b.Held() != maxBodies/2 {
		t.Errorf("one table holds %d bytes: %v", b.Held(), err)
	}
	small, other := b.For("busy"), b.For("other")
	if small.Reserve(SmallBody) != nil || other.Reserve(api.MaxBatch) != nil {
		t.Error("the flood excludes a small body, or another table")
	}
	for _, body := range append(flood, small, other) {
		body.Release()
	}
	if b.Held() != 0 {
		t.Errorf("%d bytes are left", b.Held())
	}
}

func TestFloodOfOneTableRefusesNoBodyOfThousandsOfOthers(t *testing.T) {
	b := NewBudget(100 << 20)
	flood := b.For("busy")
	if err := flood.Reserve(60 << 20); err != nil {
		t.Fatal(err)
	}
	for i := range 2000 {
		other := b.For(fmt.Sprint("t", i))
		if err := other.ReserveWhole(1 << 20); err != nil {
			t.Fatalf("table %d: %v", i, err)
		}
		other.Release()
	}
}
