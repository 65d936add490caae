package files

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

const lockRetry = 10 * time.Millisecond

// ErrLocked says that another process, or another open file of this one, holds a lock.
var ErrLocked = errors.New("another process holds the lock")

// OpenLock opens a file that exists only to be locked. It creates the file and its folder as Replace does.
func OpenLock(path string) (*os.File, error) {
	if err := makeDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_RDONLY, Public)
	if errors.Is(err, fs.ErrExist) {
		return os.Open(path)
	}
	if err == nil {
		_ = f.Chmod(Public) // despite the umask, so that its user can lock a file that root has created; not every system can
	}
	return f, err
}

// TryLock locks an open file exclusively, or returns ErrLocked. The lock lasts until Unlock or the end of the process.
func TryLock(f *os.File) error { return lock(f, exclusiveLock) }

// Lock repeats TryLock for at most patience, and until stop is closed. stop may be nil.
func Lock(f *os.File, patience time.Duration, stop <-chan struct{}) error {
	for end := time.Now().Add(patience); ; {
		err := TryLock(f)
		if !errors.Is(err, ErrLocked) || !time.Now().Before(end) {
			return err
		}
		select {
		case <-time.After(lockRetry):
		case <-stop:
			return err
		}
	}
}

// IsLocked reports whether a file is locked, or cannot be tested. Concurrent tests do not disturb each other, but can
// fail a TryLock.
func IsLocked(f *os.File) bool { return lock(f, sharedLock) != nil || unlock(f) != nil }

// Unlock unlocks and closes a file. Closing alone is not enough: a child that another goroutine has forked holds a copy
// of the descriptor until its exec.
func Unlock(f *os.File) error { return errors.Join(unlock(f), f.Close()) }
