package files

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
)

// Modes of new files.
const (
	Private fs.FileMode = 0o600
	Public  fs.FileMode = 0o644
)

const maxLinks = 40 // as in Linux

// ErrNotRegular is the cause of a refusal to replace a folder, a pipe, a socket or a device.
var ErrNotRegular = errors.New("it is not a regular file")

// Replace writes a file atomically and durably. It follows links, and keeps the mode and the owner of an existing file,
// which another user may need to read it. A new file gets mode, and the owner of its folder. A missing folder is created.
func Replace(path string, content []byte, mode fs.FileMode) error {
	path, err := Resolve(path)
	if err != nil {
		return err
	}
	dir := filepath.Dir(path)
	if err = makeDir(dir); err != nil {
		return err
	}
	d, err := NewDraft(dir, ".tidal-*")
	if err != nil {
		return err
	}
	if old, statErr := os.Stat(path); statErr == nil {
		mode = old.Mode().Perm()
	}
	InheritOwner(d.File, path)
	_, err = d.Write(content)
	err = errors.Join(err, d.Chmod(mode), d.Sync())
	if err = d.Finish(path, err); err != nil {
		return err
	}
	if err = SyncDir(dir); errors.Is(err, fs.ErrPermission) { // a folder that may only be written cannot be synced
		return nil
	}
	return err
}

// InheritOwner gives a file that will replace path the owner of the file there, or else of its folder, as far as this
// process may.
func InheritOwner(f *os.File, path string) {
	if old, err := os.Stat(path); err == nil {
		keepOwner(f, old)
	} else if folder, err := os.Stat(filepath.Dir(path)); err == nil {
		keepOwner(f, folder)
	}
}

// Resolve returns the regular file that a path leads to, which need not exist.
func Resolve(path string) (string, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return "", &fs.PathError{Op: "replace", Path: path, Err: ErrNotRegular}
	}
	target := path
	for range maxLinks {
		link, _ := os.Lstat(target) // the write reports a path that cannot be reached
		if link == nil || link.Mode()&fs.ModeSymlink == 0 {
			return target, nil
		}
		var err error
		if target, err = follow(target, link); err != nil {
			return "", err
		}
	}
	return "", &fs.PathError{Op: "replace", Path: path, Err: errors.New("its links form a loop")}
}

// follow returns the path that a link holds.
func follow(path string, link fs.FileInfo) (string, error) {
	target, err := os.Readlink(path)
	if err != nil {
		return "", err
	}
	if !filepath.IsAbs(target) {
		folder, _ := filepath.Split(path)
		target = folder + target // filepath.Join would drop a ".." that follows a linked folder
	}
	folder, name := filepath.Split(target)
	if folder, err = filepath.EvalSymlinks(cmp.Or(folder, ".")); err != nil {
		return "", err
	}
	info, err := os.Stat(folder)
	if err != nil {
		return "", err
	}
	if !mayFollow(link, info) {
		return "", &fs.PathError{Op: "replace", Path: path, Err: errors.New("it is another user's link to a folder that this user does not own")}
	}
	return filepath.Join(folder, name), nil
}

// makeDir creates a private folder with the owner of its parent, so that root can enrol a node that runs as its own user.
func makeDir(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	parent, parentErr := os.Stat(filepath.Dir(dir))
	if err := os.MkdirAll(dir, 0o700); err != nil || parentErr != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	keepOwner(d, parent)
	return errors.Join(d.Close(), SyncDir(filepath.Dir(dir)))
}

// SyncDir makes the entries of a folder durable.
func SyncDir(dir string) error {
	if runtime.GOOS == "windows" { // it cannot sync a directory
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
