package kv

import (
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
	for name := "other"; other.share == small.share; other = b.For(name) { // the hashes may collide
		name += "+"
	}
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
