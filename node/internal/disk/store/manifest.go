package store

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"
)

// The manifest is pebble's list of sstables. Pebble treats a damaged tail as a torn write and silently ignores it,
// which loses whole sstables while the newest rows survive. To detect this, the next synced batch records the
// manifest's synced length. At Open, the manifest must be intact up to that length.

const manifestPrefix = "MANIFEST-"

// recordManifest adds the manifest's synced length, if it changed, to a batch that will be synced.
func (d *DB) recordManifest(b *Batch) *extent {
	now := d.events.disk.syncedManifest()
	if now == nil || now == d.recorded.Load() {
		return nil
	}
	b.Set(NodeKey(NodeManifest), appendExtent(nil, *now))
	return now
}

// backgroundSync syncs the manifest's length, any unsynced batches and the mark. This limits what a power loss can take
// to one interval.
func (d *DB) backgroundSync() error {
	if d.Load() >= LoadHeavy {
		return nil
	}
	var err error
	if now := d.events.disk.syncedManifest(); now != nil && now != d.recorded.Load() {
		err = d.NewBatch().Commit(true)
	} else if d.unsynced.Swap(false) {
		err = d.db.LogData(nil, pebble.Sync)
	}
	if err != nil {
		return fmt.Errorf("sync what was written: %w", err)
	}
	return d.mark.sync()
}

// intactManifest returns the name and intact length of the manifest in dir, or nil if there is none.
func intactManifest(disk vfs.FS, dir string) (*extent, error) {
	name, err := atomicfs.ReadMarker(disk, dir, "manifest")
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil, nil //nolint:nilnil // there is no database
	case err != nil:
		return nil, fmt.Errorf("look for the list of files: %w", err)
	case name == "":
		return nil, checkNew(disk, dir)
	}
	f, err := disk.Open(disk.PathJoin(dir, name))
	if err != nil {
		return nil, fmt.Errorf("open the list of files: %w", err)
	}
	n, err := intactLength(f)
	return &extent{name, n}, errors.Join(err, f.Close())
}

// checkNew fails if a folder without a manifest contains database files. Pebble would create an empty database over
// them.
func checkNew(disk vfs.FS, dir string) error {
	names, err := disk.List(dir)
	if err != nil {
		return fmt.Errorf("look for the list of files: %w", err)
	}
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".log") {
			return &DiskError{
				Op: "check", Path: disk.PathJoin(dir, "marker.manifest"), Offset: -1,
				Err: fmt.Errorf("%w: it is missing, and %s is there", ErrDamaged, name),
			}
		}
	}
	return nil
}

// intactLength returns the length of a file's prefix of complete records.
func intactLength(f vfs.File) (int64, error) {
	r := record.NewReader(f, 0)
	for {
		at := r.Offset()
		one, err := r.Next()
		if errors.Is(err, io.EOF) {
			s, unknown := f.Stat()
			if unknown != nil {
				return 0, unknown
			}
			return s.Size(), nil
		}
		if err == nil {
			_, err = io.Copy(io.Discard, one)
		}
		if err != nil {
			return at, nil //nolint:nilerr // the error marks the end of the intact prefix
		}
	}
}

// checkManifest compares the manifest's intact length at Open with its recorded synced length. A newer manifest than
// the recorded one is fine: there was no time to record it. An older one means a rollback.
func (d *DB) checkManifest(dir string, whole *extent) error {
	v, found, err := d.Get(NodeKey(NodeManifest))
	if err != nil || !found || whole == nil {
		return err
	}
	synced, ok := readExtent(v)
	if !ok {
		return fmt.Errorf("%w: the note of the list of files: %x", ErrDamaged, v)
	}
	var why error
	switch {
	case synced.name == whole.name && whole.bytes < synced.bytes:
		why = fmt.Errorf("%d bytes of it were synced, and it is whole up to here: tables are missing", synced.bytes)
	case older(whole.name, synced.name):
		why = fmt.Errorf("it is the list of files, and %s took its place", synced.name)
	default:
		return nil
	}
	return &DiskError{Op: "check", Path: d.fs.PathJoin(dir, whole.name), Offset: whole.bytes, Err: fmt.Errorf("%w: %w", ErrDamaged, why)}
}

// older reports whether manifest a precedes b. Names end in a zero-padded number that can outgrow its padding.
func older(a, b string) bool { return len(a) < len(b) || (len(a) == len(b) && a < b) }
