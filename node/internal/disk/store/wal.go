package store

import (
	"errors"
	"os"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble allocates more than a memtable's size for each WAL file, and keeps up to a dozen obsolete ones for reuse. That
// makes syncs cheaper, but on a small disk it can take more than the reserve.

// walFile is a WAL that is not allocated ahead while space is scarce.
type walFile struct {
	vfs.File

	disk vfs.FS
	dir  string
}

// Preallocate implements vfs.File.
func (f walFile) Preallocate(offset, length int64) error {
	if s, known, _ := SpaceOf(f.disk, f.dir); known && s.Free < scarceSpace {
		return nil
	}
	return f.File.Preallocate(offset, length)
}

// ReuseForWrite implements vfs.FS. Pebble reuses only WALs.
func (fs pacedFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.ReuseForWrite(from, to, c)
	if err != nil {
		return nil, err
	}
	return walFile{f, fs.FS, fs.PathDir(to)}, nil
}

// walFiles returns the names of the WAL files. All are obsolete once a later flush has ended.
func (d *DB) walFiles() []string {
	names, err := d.fs.List(d.dir)
	if err != nil {
		d.events.backgroundError(err)
	}
	return slices.DeleteFunc(names, func(name string) bool { return !isLog(name) })
}

// removeWALs removes obsolete WAL files. Pebble renames a file before it reuses it, and watchedFS creates one that is missing.
func (d *DB) removeWALs(names []string) {
	for _, name := range names {
		if err := d.fs.Remove(d.fs.PathJoin(d.dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			d.events.backgroundError(err)
		}
	}
}
