package shell

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// ByteOrderMark is the UTF-8 BOM, which some editors write.
const ByteOrderMark = "\xef\xbb\xbf"

// ReplaceFile writes a file atomically, and preserves its mode.
func ReplaceFile(path string, text []byte) error {
	mode := fs.FileMode(0o600)
	if info, err := os.Stat(path); err == nil {
		mode = info.Mode().Perm()
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".tidal-*")
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	err = errors.Join(err, f.Chmod(mode), f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// Interruptible returns the result of read, or the error of ctx once that ends. A read of a pipe or a terminal cannot
// be cancelled, so it runs in a goroutine, which may last until the process exits.
func Interruptible[T any](ctx context.Context, read func() (T, error)) (T, error) {
	var got, none T
	done := make(chan error, 1)
	go func() {
		var err error
		got, err = read()
		done <- err
	}()
	select {
	case err := <-done:
		if ctx.Err() == nil { // an interrupt overrides the input
			return got, err
		}
	case <-ctx.Done():
	}
	return none, WithCode(ExitInterrupted, ctx.Err())
}
