package rig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// OnTmpfs gives a node a data directory of limited size, before its first start.
func (c *Cluster) OnTmpfs(t *testing.T, n *Node, bytes int) string {
	t.Helper()
	dir := filepath.Join(c.Dir, n.ID)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%d", bytes)); err != nil {
		if !errors.Is(err, syscall.EPERM) {
			t.Fatal(err)
		}
		t.Skip("needs root, to give a node a file system of its own")
	}
	IfKilled(t, `umount --lazy "$1"`, dir)
	t.Cleanup(func() {
		n.Kill()
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}
