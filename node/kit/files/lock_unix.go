//go:build unix

package files

import (
	"errors"
	"os"
	"syscall"
)

const sharedLock, exclusiveLock = syscall.LOCK_SH, syscall.LOCK_EX

func lock(f *os.File, how int) error {
	err := syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}

func unlock(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_UN) }
