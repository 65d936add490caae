package process

import (
	"runtime"
	"runtime/debug"
	"testing"
)

func TestMemoryIsTrimmedOnlyWhenIdle(t *testing.T) {
	for _, tc := range []struct {
		name  string
		awake int
		free  uint64
		want  bool
	}{
		{"nothing happens, and much is free", 1, 64 << 20, true},
		{"the node belongs to no cluster", 0, 64 << 20, true},
		{"little is free", 1, 1 << 20, false},
		{"a table is in use", 2, 64 << 20, false},
	} {
		if got := shouldTrim(tc.awake, tc.free); got != tc.want {
			t.Errorf("%s: %t, want %t", tc.name, got, tc.want)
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
