//go:build unix

package files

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

// mayFollow reports whether a link may lead a write to a folder. Root follows another user's link only into that user's
// own folders, or the user of a node could have `sudo tidal join` replace any file.
func mayFollow(link, folder fs.FileInfo) bool {
	from, ok1 := link.Sys().(*syscall.Stat_t)
	to, ok2 := folder.Sys().(*syscall.Stat_t)
	return os.Geteuid() != 0 || !ok1 || !ok2 || from.Uid == 0 || from.Uid == to.Uid
}
