package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"tidal/node/client"
	"tidal/node/kit/files"
)

// CreateFile is Create into a new file that only its owner can read. The file appears once it is synced, and is kept
// if the error wraps ErrPartial. The error wraps fs.ErrExist if path is taken.
func CreateFile(ctx context.Context, cl *client.Client, path string, o CreateOptions) (Contents, error) {
	if err := checkUnused(path); err != nil {
		return Contents{}, err
	}
	dir := filepath.Dir(path)
	hidden, err := files.NewDraft(dir, fmt.Sprintf(".%.50s.partial-*", filepath.Base(path)))
	if failed, ok := errors.AsType[*fs.PathError](err); ok { // the user does not know the hidden name
		return Contents{}, fmt.Errorf("%s: directory %s: %w", path, dir, failed.Err)
	}
	if err != nil {
		return Contents{}, err
	}
	o.SpoolDir = cmp.Or(o.SpoolDir, dir)
	contents, result := Create(ctx, cl, hidden.File, o)
	err = result
	if result == nil || errors.Is(result, ErrPartial) {
		err = o.unlessUnsupported(hidden.Sync())
	}
	if err = hidden.FinishNew(path, err); err != nil {
		return Contents{}, err
	}
	if err = files.SyncDir(dir); err != nil {
		o.warn("%s is written, but its directory could not be synced, so a power loss may remove it: %v", path, err)
	}
	return contents, result
}

// unlessUnsupported returns the error of a sync, or warns if the file system has no such call.
func (o *CreateOptions) unlessUnsupported(err error) error {
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) {
		o.warn("the file system cannot sync files, so a power loss may damage the backup")
		return nil
	}
	return err
}

func checkUnused(path string) error {
	switch _, err := os.Lstat(path); {
	case err == nil:
		return fmt.Errorf("%s: %w", path, fs.ErrExist)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	return nil
}
