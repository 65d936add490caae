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

// rightsOfOthers are the bits of a mode that concern the group and all other users.
const rightsOfOthers = 0o077

// ownEntries returns the names of the files and folders that a node keeps in its data directory.
func ownEntries() []string {
	return []string{LockFile, "db", "staging", "BALLAST", "FORMAT", "HANDSHAKES", "LEVEL", "RUNNING", "requests.json"}
}

// makePrivate takes all rights to a node's files from other users. It leaves the directory itself and foreign files as
// they are, because the directory may be the root of a volume, or be shared with other programs.
func makePrivate(dir string) error {
	for _, name := range ownEntries() {
		// An operator may have linked the database to another disk.
		root, err := filepath.EvalSymlinks(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = filepath.WalkDir(root, makeEntryPrivate)
		}
		if err != nil {
			return fmt.Errorf("make the data directory private: %w", err)
		}
	}
	return nil
}

func makeEntryPrivate(path string, entry fs.DirEntry, err error) error {
	var info fs.FileInfo
	if err == nil {
		info, err = entry.Info()
	}
	if err == nil && info.Mode()&fs.ModeSymlink == 0 && info.Mode()&rightsOfOthers != 0 {
		err = os.Chmod(path, info.Mode()&^rightsOfOthers) //nolint:gosec // Even through a link, this only takes rights away.
	}

	// Only its owner can change a file's mode, and some file systems have no modes. A node that ran there before must
	// still start.
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}
