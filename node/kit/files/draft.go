package files

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// Draft is a private file that gets its name once it is complete.
type Draft struct{ *os.File }

// NewDraft creates a draft in the folder of its later name. pattern is that of os.CreateTemp.
func NewDraft(dir, pattern string) (Draft, error) {
	f, err := os.CreateTemp(dir, pattern)
	return Draft{f}, err
}

// Finish closes the draft unless it is closed, and renames it to path. After a failure, its own or the given one, it
// removes the draft instead. It syncs nothing.
func (d Draft) Finish(path string, failure error) error {
	if err := d.Close(); !errors.Is(err, os.ErrClosed) {
		failure = errors.Join(failure, err)
	}
	if failure == nil {
		failure = os.Rename(d.Name(), path)
	}
	if failure != nil {
		return errors.Join(failure, os.Remove(d.Name()))
	}
	return nil
}

// FinishNew is Finish for a path that must not exist. If it does, the error wraps fs.ErrExist.
func (d Draft) FinishNew(path string, failure error) error {
	failure = errors.Join(failure, d.Close())
	if failure != nil {
		return d.Finish(path, failure)
	}
	// A link cannot replace a file. A rename can, and serves file systems without links.
	if os.Link(d.Name(), path) == nil {
		_ = os.Remove(d.Name()) // the file is in place, whether or not its second name stays
		return nil
	}
	if _, err := os.Lstat(path); err == nil {
		failure = fmt.Errorf("%s: %w", path, fs.ErrExist)
	}
	return d.Finish(path, failure)
}

// Unnamed returns a temporary file without a name, which disappears with the process. dir is that of os.CreateTemp.
func Unnamed(dir string) (*os.File, error) {
	f, err := os.CreateTemp(dir, ".tidal-spool-*")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil { // some systems keep the name of an open file
		return nil, errors.Join(err, f.Close(), os.Remove(f.Name()))
	}
	return f, nil
}
