package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
)

// draftPrefix begins the name of an object that is being written.
const draftPrefix = ".partial-"

// directory is a Store of files that only their owner can read.
type directory string

func (d directory) path(name string) string {
	return filepath.Join(string(d), filepath.FromSlash(name))
}

// Put implements Store.
func (d directory) Put(_ context.Context, name string, content io.Reader, _ int64) error {
	err := create(d.path(name), content)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fullError(err)
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.ENOTDIR) {
		return fault.Mark(err, ErrRefused)
	}
	return err
}

func create(file string, content io.Reader) error {
	if err := errors.Join(checkUnused(file), makeFolder(filepath.Dir(file))); err != nil {
		return err
	}
	draft, err := files.NewDraft(filepath.Dir(file), draftPrefix+"*")
	if err != nil {
		return err
	}
	if _, err = io.Copy(draft, content); err == nil {
		err = draft.Sync()
	}
	if err = draft.FinishNew(file, err); err != nil {
		return err
	}
	return syncFolder(filepath.Dir(file))
}

func checkUnused(file string) error {
	if _, err := os.Lstat(file); err == nil {
		return fmt.Errorf("%s: %w", file, fs.ErrExist)
	}
	return nil
}

// makeFolder creates a folder and its parents durably.
func makeFolder(folder string) error {
	if _, err := os.Stat(folder); !errors.Is(err, fs.ErrNotExist) || folder == filepath.Dir(folder) {
		return err
	}
	if err := makeFolder(filepath.Dir(folder)); err != nil {
		return err
	}
	if err := os.MkdirAll(folder, 0o700); err != nil { // another process may create it too
		return err
	}
	return syncFolder(filepath.Dir(folder))
}

// syncFolder accepts a network file system that has no such call.
func syncFolder(folder string) error {
	err := files.SyncDir(folder)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) {
		return nil
	}
	return err
}

// Get implements Store.
func (d directory) Get(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(d.path(name))
}

// List implements Store. It leaves drafts out.
func (d directory) List(_ context.Context, folder string) (all []Entry, _ error) {
	entries, err := os.ReadDir(d.path(folder))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		info, err := os.Stat(d.path(path.Join(folder, e.Name())))
		switch {
		case errors.Is(err, fs.ErrNotExist), strings.HasPrefix(e.Name(), draftPrefix):
		case err != nil:
			return nil, err
		default:
			all = append(all, Entry{Name: e.Name(), Size: info.Size(), Folder: info.IsDir()})
		}
	}
	return all, nil
}

// Delete implements Store. With the last object of a folder it removes that folder, and the drafts of killed processes in it.
func (d directory) Delete(_ context.Context, name string) error {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if folder := path.Dir(name); folder != "." && holdsOnlyDrafts(d.path(folder)) {
		return os.RemoveAll(d.path(folder))
	}
	return nil
}

func holdsOnlyDrafts(folder string) bool {
	f, err := os.Open(folder)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // it was only read
	for {
		names, err := f.Readdirnames(1)
		if err != nil || !strings.HasPrefix(names[0], draftPrefix) {
			return errors.Is(err, io.EOF)
		}
	}
}
