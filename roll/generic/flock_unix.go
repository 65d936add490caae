//go:build unix

package generic

import (
	"errors"
	"os"
	"syscall"
)

// lockFile takes the lock of an open file, or returns errHeld.
func lockFile(f *os.File) error { return flock(f, syscall.LOCK_EX) }

// testLock returns errHeld if the file is locked exclusively. Concurrent tests do not
// disturb each other, but a concurrent lockFile must retry.
func testLock(f *os.File) error {
	err := flock(f, syscall.LOCK_SH)
	if err == nil {
		err = unlockFile(f)
	}
	return err
}

func flock(f *os.File, how int) error {
	err := syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return errHeld
	}
	return err
}

// unlockFile unlocks explicitly: closing is not enough while a forked child holds a copy of
// the descriptor.
func unlockFile(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
