//go:build unix

package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// ErrLocked is wrapped by errors about a data directory that another process has locked.
var ErrLocked = errors.New("the data directory is in use")

// ErrNone is wrapped by errors about a directory that no node has used.
var ErrNone = errors.New("no data directory of a node")

// LockFile is the name of a data directory's lock file.
const LockFile = "LOCK.tidal"

// Lock is the lock on a data directory.
type Lock struct {
	f   *os.File
	dir fs.FileInfo
}

// Moved reports whether the path now leads to another directory, as after a mount. It is false for a nil lock.
func (l *Lock) Moved(dir string) bool {
	if l == nil {
		return false
	}
	now, err := os.Stat(dir)
	return err == nil && !os.SameFile(l.dir, now)
}

// File returns the open lock file, which the next incarnation can inherit.
func (l *Lock) File() *os.File { return l.f }

// Close releases the lock. It unlocks explicitly, because a forked child holds a copy of the
// descriptor until its exec.
func (l *Lock) Close() error {
	return errors.Join(syscall.Flock(int(l.f.Fd()), syscall.LOCK_UN), l.f.Close())
}

// Acquire creates the data directory if necessary and locks it with flock(2). Unlike pebble's
// lock, this one survives an exec. inherited is the previous incarnation's lock file, or nil; it is
// reused or closed. The files that a node has left there become private to their user.
func Acquire(dir string, inherited *os.File) (*Lock, error) {
	if err := Check(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil { //nolint:forbidigo // the lock is the kernel's, not the store's
		return nil, fmt.Errorf("make the data directory: %w", err)
	}
	path := filepath.Join(dir, LockFile)
	f, err := openLock(path, inherited)
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	if err = flock(f, dir, syscall.LOCK_EX); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	err = errors.Join(f.Truncate(0), writePID(f))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("lock the data directory: %w", err), f.Close())
	}
	if err = makePrivate(dir); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	held, err := os.Stat(dir)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("lock the data directory: %w", err), f.Close())
	}
	return &Lock{f, held}, nil
}

// AcquireStopped locks the data directory of a stopped node, in order to change it.
func AcquireStopped(dir string) (io.Closer, error) {
	return lockExisting(dir, os.O_RDWR, syscall.LOCK_EX)
}

// lockExisting locks a data directory without writing to it. On NFS, an exclusive lock needs a file that is open for
// writing.
func lockExisting(dir string, flag, how int) (io.Closer, error) {
	f, err := os.OpenFile(filepath.Join(dir, LockFile), flag, 0) //nolint:forbidigo // the lock is the kernel's, not the store's
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil, fmt.Errorf("%s is %w: it has no file %s", dir, ErrNone, LockFile)
	}
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	if err = flock(f, dir, how); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &Lock{f: f}, nil
}

// AcquireShared keeps nodes out of a directory that cannot be written. The lock is nil on a file system without locks,
// where no node can run.
func AcquireShared(dir string) (io.Closer, error) {
	lock, err := lockExisting(dir, os.O_RDONLY, syscall.LOCK_SH)
	if errors.Is(err, errNoLocks) {
		return nil, nil //nolint:nilnil // there is nothing to release
	}
	return lock, err
}

// errNoLocks is wrapped by errors of flock(2) that do not mean another holder.
var errNoLocks = errors.New("its file system refuses locks")

// flock takes a lock without waiting. If another process holds it, the error wraps ErrLocked and has the process id.
func flock(f *os.File, dir string, how int) error {
	switch err := syscall.Flock(int(f.Fd()), how|syscall.LOCK_NB); {
	case err == nil:
		return nil
	case errors.Is(err, syscall.EWOULDBLOCK), errors.Is(err, syscall.EACCES): // SMB answers the latter
		holder := make([]byte, 32)
		n, _ := f.Read(holder) // the process id is optional
		return fmt.Errorf("%w: %s by process %s: %w", ErrLocked, dir, holder[:n], err)
	default:
		return fmt.Errorf("lock the data directory %s: %w: %w", dir, errNoLocks, err)
	}
}

// openLock opens the lock file, or returns inherited if that is the same file.
func openLock(path string, inherited *os.File) (*os.File, error) {
	if inherited != nil {
		held, err1 := inherited.Stat()
		there, err2 := os.Stat(path)
		if err1 == nil && err2 == nil && os.SameFile(held, there) {
			return inherited, nil
		}
		if err := inherited.Close(); err != nil { // of another directory
			return nil, err
		}
	}
	return os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600) //nolint:forbidigo // the lock is the kernel's, not the store's
}

func writePID(f *os.File) error {
	_, err := f.WriteAt(fmt.Append(nil, os.Getpid()), 0)
	return err
}
