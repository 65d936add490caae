package process

import (
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
)

func TestMemoryIsTrimmedOnlyWhenIdle(t *testing.T) {
	for _, tc := range []struct {
		name  string
		awake []int // at each poll, repeated
		want  []int // polls that end an idle period
	}{
		{"nothing happens", []int{1}, []int{20, 40}},
		{"the node belongs to no cluster", []int{0}, []int{20, 40}},
		{"a table is in use", []int{2}, nil},
		{"a table is in use with pauses", []int{2, 2, 2, 1}, nil},
		{"leases wake their table at the end of each period", []int{1, 1, 1, 1, 1, 1, 1, 1, 2, 2}, []int{21, 41}},
	} {
		var a activity
		var got []int
		for i := range 50 {
			if a.idleAfter(tc.awake[i%len(tc.awake)]) {
				got = append(got, i+1)
			}
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: %v, want %v", tc.name, got, tc.want)
		}
	}
}

func TestGarbageIsReleasableButFragmentationIsNot(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	debug.FreeOSMemory()
	objects := make([]*[512]byte, 8*trimFree/512)
	for i := range objects {
		objects[i] = new([512]byte)
	}
	for i := 0; i < len(objects); i += 2 {
		objects[i] = nil
	}
	if got := releasable(); got < trimFree {
		t.Errorf("%d bytes are releasable before a collection", got)
	}
	debug.FreeOSMemory()
	if got := releasable(); got >= trimFree {
		t.Errorf("%d bytes are releasable right after a release", got)
	}
	runtime.KeepAlive(objects)
}
