//go:build unix

package pki

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
)

// checkMode refuses a key that others can read. A group may read it if root or
// this user owns the file: that is how Kubernetes mounts a secret with fsGroup.
func checkMode(path string, info fs.FileInfo) error {
	mode := info.Mode().Perm()
	if mode&0o007 != 0 {
		return badFile(path, "chmod 600 "+path, "others than its owner can use this private key (mode %04o)", mode)
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	hasForeignOwner := ok && st.Uid != 0 && int(st.Uid) != os.Geteuid()
	groupHasAccess := mode&0o070 != 0
	if groupHasAccess && hasForeignOwner {
		return badFile(path, "chmod 600 "+path, "a group can use this private key (mode %04o), and its owner is neither root nor the user of this process", mode)
	}
	return nil
}

// canKeepOwner reports whether this process can give a new file the owner and the group of another.
func canKeepOwner(info fs.FileInfo) bool {
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() == 0 {
		return true
	}
	groups, _ := os.Getgroups() // Without the list, only the primary group counts.
	isOwnGroup := int(owner.Gid) == os.Getegid() || slices.Contains(groups, int(owner.Gid))
	return int(owner.Uid) == os.Geteuid() && isOwnGroup
}

// dirLock is the lock of a directory.
type dirLock struct{ f *os.File }

// Close releases the lock.
func (l dirLock) Close() error { return files.Unlock(l.f) }

// lock locks a directory exclusively, until Close or the end of the process.
func lock(dir string) (io.Closer, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, fileError(dir, err)
	}
	err = files.TryLock(f)
	if err == nil {
		return dirLock{f}, nil
	}
	f.Close() //nolint:errcheck,gosec // nothing was written
	if errors.Is(err, files.ErrLocked) {
		return nil, &Error{
			Code:    fault.Locked,
			Message: dir + ": another tidal command is making certificates here",
			Hint:    "wait for it to end, then run this again",
		}
	}
	return nil, fileError(dir, err)
}
