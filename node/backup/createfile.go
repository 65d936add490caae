package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"tidal/node/client"
)

// CreateFile is Create into a new file that only its owner can read. The file appears once
// it is complete and synced. The error wraps fs.ErrExist if path is taken.
func CreateFile(ctx context.Context, cl *client.Client, path string, o CreateOptions) (Contents, error) {
	if err := checkUnused(path); err != nil {
		return Contents{}, err
	}
	dir := filepath.Dir(path)
	partial, err := os.CreateTemp(dir, "."+filepath.Base(path)+".partial-*")
	if err != nil {
		return Contents{}, err
	}
	if o.SpoolDir == "" {
		o.SpoolDir = dir
	}
	contents, err := Create(ctx, cl, partial, o)
	if err == nil {
		err = errors.Join(partial.Sync(), checkUnused(path))
	}
	if err = errors.Join(err, partial.Close()); err == nil {
		err = os.Rename(partial.Name(), path)
	}
	if err != nil {
		return Contents{}, errors.Join(err, os.Remove(partial.Name()))
	}
	return contents, syncDir(dir)
}

func syncDir(path string) error {
	if runtime.GOOS == "windows" { // it cannot sync a directory
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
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
