package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// Check returns a *fs.PathError unless this user can write to the directory, or
// create it. It changes nothing.
func Check(dir string) error {
	for at := dir; ; at = filepath.Dir(at) {
		info, err := os.Stat(at)
		switch {
		case errors.Is(err, fs.ErrNotExist) && at != filepath.Dir(at):
			target, noLink := os.Readlink(at)
			if noLink != nil {
				continue
			}
			err = fmt.Errorf("%s links to %s, which does not exist: is its disk mounted?", at, target)
		case err != nil:
		case !info.IsDir():
			err = syscall.ENOTDIR
		default:
			if err = unix.Access(at, unix.W_OK|unix.X_OK); err == nil {
				return nil
			}
			err = fmt.Errorf("user %d cannot write to %s: %w", os.Getuid(), at, err)
		}
		return &fs.PathError{Op: "data directory", Path: dir, Err: err}
	}
}
