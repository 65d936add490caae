package files

import (
	"errors"
	"os"
	"syscall"
	"unsafe"
)

// Values of LockFileEx.
const (
	failImmediately = 1
	sharedLock      = 0
	exclusiveLock   = 2
	lockViolation   = syscall.Errno(33)
)

// lockedByte lies far beyond the end of the file, since a lock on Windows also keeps readers out.
func lockedByte() *syscall.Overlapped { return &syscall.Overlapped{OffsetHigh: 1} }

func lock(f *os.File, how uintptr) error {
	done, _, err := kernel32("LockFileEx").Call(f.Fd(), how|failImmediately, 0, 1, 0, uintptr(unsafe.Pointer(lockedByte())))
	switch {
	case done != 0:
		return nil
	case errors.Is(err, lockViolation):
		return ErrLocked
	}
	return err
}

func unlock(f *os.File) error {
	if done, _, err := kernel32("UnlockFileEx").Call(f.Fd(), 0, 1, 0, uintptr(unsafe.Pointer(lockedByte()))); done == 0 {
		return err
	}
	return nil
}

func kernel32(name string) *syscall.LazyProc { return syscall.NewLazyDLL("kernel32.dll").NewProc(name) }
