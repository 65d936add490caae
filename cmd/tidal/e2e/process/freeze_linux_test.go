package process_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// This test freezes the file system of the node with the most tables. Its loop hangs in a sync while
// its heartbeats continue, and the others take over. It needs FAILOVER_RUNS, and root for the mount.
func TestOwnerWithFrozenDiskIsReplaced(t *testing.T) {
	runs(t, "FAILOVER_RUNS", 0)
	needRoot(t)
	need(t, "mkfs.ext4", "fsfreeze", "mount", "umount")
	c, tables := newFailover(t, func(c *cluster) {
		for _, n := range c.nodes {
			c.mountDisk(t, n)
		}
	})
	victim := c.ownsMost(t, tables)
	disk := filepath.Join(c.dir, c.nodes[victim].id)
	freezePlan{victim: victim, long: 8 * time.Second, limit: freezeGap, set: func(stop bool) error {
		if stop {
			return exec.Command("fsfreeze", "--freeze", disk).Run()
		}
		return exec.Command("fsfreeze", "--unfreeze", disk).Run()
	}}.run(t, c, tables)
}

// mountDisk gives a node's data directory a file system of its own.
func (c *cluster) mountDisk(t *testing.T, n *node) {
	t.Helper()
	dir, image := filepath.Join(c.dir, n.id), filepath.Join(c.dir, n.id+".img")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"truncate", "-s", "256M", image},
		{"mkfs.ext4", "-q", "-F", image},
		{"mount", "-o", "loop", image, dir},
	} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Skipf("no file system of its own: %v: %v: %s", args, err, out)
		}
	}
	t.Cleanup(func() {
		_ = exec.Command("fsfreeze", "--unfreeze", dir).Run() // it fails if it is not frozen
		n.kill()
		if out, err := exec.Command("umount", dir).CombinedOutput(); err != nil {
			t.Errorf("umount %s: %v: %s", dir, err, out)
		}
	})
}
