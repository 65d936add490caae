package store

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestViewDoesNotStepOverEachOverwrite(t *testing.T) {
	d, err := Open("db", Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	b := d.NewBatch()
	for range 1000 {
		b.Set([]byte("a"), nil)
	}
	b.Set([]byte("b"), nil)
	if err = b.Commit(false); err != nil {
		t.Fatal(err)
	}
	v, err := d.View([]byte("a"), []byte("c"))
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	if !v.Seek(nil) || !v.Next() || string(v.Key()) != "b" {
		t.Fatalf("the view does not reach the second key: %v", v.Err())
	}
	if steps := v.it.Stats().ForwardStepCount[pebble.InternalIterCall]; steps > 10 {
		t.Errorf("the view took %d steps to the second key", steps)
	}
}

// The limit is that of the process, so this test must not run in parallel.
func TestBlockCacheFollowsTheMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for heap, want := range map[int64]int64{math.MaxInt64: 192, 7373 << 20: 768, 512 << 20: 64} {
		debug.SetMemoryLimit(heap)
		dir := t.TempDir()
		d, err := Open(dir, Options{})
		if err != nil {
			t.Fatal(err)
		}
		if err = d.Close(); err != nil {
			t.Fatal(err)
		}
		names, _ := filepath.Glob(filepath.Join(dir, "OPTIONS-*"))
		if len(names) != 1 {
			t.Fatalf("pebble's options are in %v", names)
		}
		options, err := os.ReadFile(names[0])
		if err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(string(options), " cache_size=")
		var size int64
		if _, err = fmt.Sscan(rest, &size); err != nil || size>>20 != want {
			t.Errorf("with a heap of %d MiB the cache has %d MiB, want %d: %v", heap>>20, size>>20, want, err)
		}
	}
}
