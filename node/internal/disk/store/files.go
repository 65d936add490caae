package store

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// DiskUsage estimates the compressed bytes of the range from lo to hi. Memtables are not counted.
func (d *DB) DiskUsage(lo, hi []byte) (uint64, error) {
	if err := d.readers.begin(); err != nil {
		return 0, err
	}
	defer d.readers.end()
	n, err := d.db.EstimateDiskUsage(lo, hi)
	if err != nil {
		return 0, fmt.Errorf("estimate the size of a range: %w", err)
	}
	return n, nil
}

// File is an sstable being written for Ingest. It is not safe for concurrent use.
type File struct {
	w    *sstable.Writer
	path string
}

// CreateFile creates an sstable outside the database. Its folder must exist, on the database's file system.
func (d *DB) CreateFile(path string) (*File, error) {
	f, err := d.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", path, err)
	}
	o := sstable.WriterOptions{
		TableFormat:  pebbleFormat.MaxTableFormat(),
		FilterPolicy: bloom.FilterPolicy(filterBits),
		FilterType:   sstable.TableFilter,
	}
	return &File{w: sstable.NewWriter(newDirectWriter(f), o), path: path}, nil
}

// Set adds a key. Keys must be added in ascending order.
func (f *File) Set(key, value []byte) error {
	if err := f.w.Set(key, value); err != nil {
		return fmt.Errorf("write %s: %w", f.path, err)
	}
	return nil
}

// Size estimates the file's current size in bytes.
func (f *File) Size() uint64 { return f.w.Raw().EstimatedSize() }

// Path returns the file's path.
func (f *File) Path() string { return f.path }

// Close finishes and syncs the file.
func (f *File) Close() error {
	if err := f.w.Close(); err != nil {
		return fmt.Errorf("finish %s: %w", f.path, err)
	}
	return nil
}

// Ingest atomically and durably replaces the range [lo, hi) with the content of files. Their keys must lie in the range
// and not overlap. On success the files are removed.
func (d *DB) Ingest(lo, hi []byte, files []string) error {
	d.pacer.forcedAt.Store(new(time.Now()))
	d.pacer.urgent.Add(1)
	defer d.pacer.urgent.Add(-1)
	ctx := context.Background() //nolint:forbidigo // an ingest that began is not given up
	_, err := d.db.IngestAndExcise(ctx, files, nil, nil, pebble.KeyRange{Start: lo, End: hi})
	if err != nil {
		return fmt.Errorf("ingest %d files: %w", len(files), err)
	}
	d.changes.excised.Add(1)
	return nil
}

// reclaimBytes is the size from which a deleted range is worth a flush of its own.
const reclaimBytes = 8 << 20

// Reclaim frees the files of the range [lo, hi), whose deletion must be durable, without reading them. It leaves a small
// range to RunReclaim, and any range while flushes queue up.
func (d *DB) Reclaim(lo, hi []byte) {
	size, err := d.DiskUsage(lo, hi)
	if size >= reclaimBytes && d.Load() == LoadLight && d.db.Metrics().MemTable.Count <= 2 {
		err = d.db.Excise(context.Background(), pebble.KeyRange{Start: lo, End: hi}) //nolint:forbidigo // as in Ingest
		d.changes.excised.Add(1)
	}
	if err != nil {
		d.events.backgroundError(err)
	}
}

// MakeFolder makes a folder beside the database, with its parents.
func (d *DB) MakeFolder(path string) error {
	if err := d.fs.MkdirAll(path, 0o700); err != nil {
		return fmt.Errorf("make the folder %s: %w", path, err)
	}
	return nil
}

// RemoveFolder removes a folder recursively, if it exists.
func (d *DB) RemoveFolder(path string) error {
	if err := d.fs.RemoveAll(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove the folder %s: %w", path, err)
	}
	return nil
}
