package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Versions of the layout. A database starts with the first, so that older releases can read it: see Upgrade.
const (
	firstFormat    = 1
	sideloadFormat = 2 // large log entries are in files of their own

	// Format is the newest version that this binary reads.
	Format = sideloadFormat
)

// sideloadLevel is the feature level that allows sideloadFormat.
const sideloadLevel = 2

// Format returns the version of the database's layout.
func (d *DB) Format() uint64 { return d.format.Load() }

// Upgrade raises the format to the newest one that a feature level allows. Stored data stays as it is.
func (d *DB) Upgrade(level uint64) error {
	if level < sideloadLevel || d.Format() >= sideloadFormat {
		return nil
	}
	return d.setFormat(sideloadFormat)
}

func (d *DB) setFormat(n uint64) error {
	b := d.NewBatch()
	b.Set(NodeKey(NodeFormat), binary.AppendUvarint(nil, n))
	if err := b.Commit(true); err != nil {
		return err
	}
	d.format.Store(n)
	return nil
}

func (d *DB) checkFormat(readOnly bool) error {
	v, found, err := d.Get(NodeKey(NodeFormat))
	switch {
	case err != nil:
		return fmt.Errorf("read the format's version: %w", err)
	case !found && readOnly:
		return errors.New("the format's version is not on the disk: a first start was cut short")
	case !found:
		return d.setFormat(firstFormat)
	}
	n, w := binary.Uvarint(v)
	if w <= 0 {
		return fmt.Errorf("the format's version on disk is damaged: %x", v)
	}
	d.format.Store(n)
	return readable(n)
}

// NewerError reports a data format that is newer than this binary supports.
type NewerError uint64

// Error implements error.
func (e NewerError) Error() string {
	return fmt.Sprintf("the data is of format %d, this binary reads up to format %d: run the release that wrote it, or a newer one", uint64(e), Format)
}

// CheckFormat returns an error if the format recorded at path is too new. A missing file is accepted. The file
// lets a new binary check the format while the node still has the database open.
func CheckFormat(disk vfs.FS, path string) error {
	n, found, err := ReadNote(disk, path)
	if err != nil || !found {
		return err
	}
	return readable(n)
}

// WriteNote atomically writes a file that holds one number, unless it holds that number already.
func WriteNote(disk vfs.FS, path string, n uint64) error {
	if was, found, _ := ReadNote(disk, path); found && was == n { // a damaged file is replaced
		return nil
	}
	return WriteFile(disk, path, fmt.Appendf(nil, "%d\n", n))
}

// WriteFile replaces the file at path atomically and durably.
func WriteFile(disk vfs.FS, path string, content []byte) error {
	next := path + ".next"
	f, err := disk.Create(next, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = disk.Rename(next, path)
	}
	if err == nil {
		err = syncFolder(disk, disk.PathDir(path))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// syncFolder makes a folder's entries durable.
func syncFolder(disk vfs.FS, path string) error {
	d, err := disk.OpenDir(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// ReadNote reads a file written by WriteNote; found is false if it does not exist.
func ReadNote(disk vfs.FS, path string) (n uint64, found bool, err error) {
	f, err := disk.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, fmt.Errorf("read %s: %w", path, err)
	}
	text, err := io.ReadAll(io.LimitReader(f, 32))
	if err = errors.Join(err, f.Close()); err != nil {
		return 0, false, fmt.Errorf("read %s: %w", path, err)
	}
	if n, err = strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err != nil {
		return 0, false, fmt.Errorf("the number in %s is damaged: %q", path, text)
	}
	return n, true, nil
}

// readable returns an error if this binary does not know format n.
func readable(n uint64) error {
	if n <= Format {
		return nil
	}
	return NewerError(n)
}
