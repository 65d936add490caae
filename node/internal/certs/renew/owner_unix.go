//go:build unix

package renew

import (
	"io/fs"
	"os"
	"syscall"
)

// keepOwner gives a new file the owner and group of like, as far as this user may.
func keepOwner(f *os.File, like fs.FileInfo) {
	if s, ok := like.Sys().(*syscall.Stat_t); ok && f.Chown(int(s.Uid), int(s.Gid)) != nil {
		_ = f.Chown(-1, int(s.Gid)) // only root may change the owner
	}
}
