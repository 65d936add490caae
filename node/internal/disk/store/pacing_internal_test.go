package store

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestDeletionSlowsDownDuringACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timeDeletion := func(isCopying bool) time.Duration {
			path := filepath.Join(t.TempDir(), "obsolete.sst")
			if err := os.WriteFile(path, make([]byte, deletionStep), 0o600); err != nil {
				t.Fatal(err)
			}
			pace := &pacer{copying: func() bool { return isCopying }}
			pace.opened.Store(true)
			begun := time.Now()
			pacedFS{FS: vfs.Default, pacer: pace}.shrink(path)
			return time.Since(begun)
		}
		usual := timeDeletion(false)
		duringCopy := timeDeletion(true)
		if usual == 0 || duringCopy != slowdownDuringCopy*usual {
			t.Errorf("a deletion usually takes %v, and %v during a copy", usual, duringCopy)
		}
	})
}
