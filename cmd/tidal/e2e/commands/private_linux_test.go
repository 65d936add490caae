package commands_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestFilesOfANodeArePrivateInAFolderThatIsNot(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	node := c.Nodes[0]
	data := c.Data(node.ID)
	if err := os.MkdirAll(data, 0o755); err != nil {
		t.Fatal(err)
	}
	forEachEntry := func(visit func(path string, mode fs.FileMode)) {
		err := filepath.WalkDir(data, func(path string, entry fs.DirEntry, _ error) error {
			if info, gone := entry.Info(); gone == nil && path != data {
				visit(strings.TrimPrefix(path, data), info.Mode())
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	expectPrivate := func(path string, mode fs.FileMode) {
		if mode&0o077 != 0 {
			t.Errorf("%s has the mode %s", path, mode)
		}
	}

	c.StartAll(t)
	c.Admin(t, 0, "tables create books")
	c.Admin(t, 0, "rows put books emma 1815")
	forEachEntry(expectPrivate)

	// An earlier release has left its files open to everybody.
	if err := node.Process.Stop(syscall.SIGTERM, time.Minute); err != nil {
		t.Fatal(err)
	}
	forEachEntry(func(path string, mode fs.FileMode) {
		if err := os.Chmod(data+path, mode|0o055); err != nil {
			t.Fatal(err)
		}
	})
	c.StartAll(t)
	forEachEntry(expectPrivate)
}
