package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble cannot distinguish a WAL that lost its tail from one cut short by a crash, and silently accepts both. To
// detect the loss, a mark file stores the number of the last synced pass. It is written after the WAL sync and before
// any acknowledgement, without a sync of its own. After a crash it may therefore be behind an intact WAL, but never
// ahead.

const (
	markName    = "SYNCED"
	markVersion = 1
	markBytes   = 1 + 8 + 4 // version, number, checksum
)

// mark is the file with the number of the last synced pass. One goroutine sets it;
// another may sync it.
type mark struct {
	file  vfs.File
	dirty atomic.Bool // written since the last sync
}

// openMark opens or creates the mark file in dir. It returns the stored pass number, or 0 if there is no valid one.
func openMark(disk vfs.FS, dir string) (*mark, uint64, error) {
	path := disk.PathJoin(dir, markName)
	n, err := readMark(disk, path)
	if err != nil {
		return nil, 0, err
	}
	f, err := disk.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, 0, fmt.Errorf("open %s: %w", path, err)
	}
	m := &mark{file: f}
	if n == 0 {
		// Allocate the file's space now, while a failure is harmless.
		if _, err = f.WriteAt(make([]byte, markBytes), 0); err == nil {
			err = syncFolder(disk, dir)
		}
	}
	if err != nil {
		return nil, 0, errors.Join(fmt.Errorf("write %s: %w", path, err), f.Close())
	}
	return m, n, nil
}

func readMark(disk vfs.FS, path string) (uint64, error) {
	f, err := disk.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("open %s: %w", path, err)
	}
	b, err := io.ReadAll(io.LimitReader(f, markBytes))
	if err = errors.Join(err, f.Close()); err != nil {
		return 0, fmt.Errorf("read %s: %w", path, err)
	}
	return decodeMark(b), nil
}

// set records the number of a synced pass.
func (m *mark) set(pass uint64) error {
	var room [markBytes]byte
	if _, err := m.file.WriteAt(appendMark(room[:0], pass), 0); err != nil {
		return fmt.Errorf("write the number of the synced pass: %w", err)
	}
	m.dirty.Store(true)
	return nil
}

// sync makes the mark durable.
func (m *mark) sync() error {
	if !m.dirty.Swap(false) {
		return nil
	}
	return m.file.SyncData()
}

func appendMark(b []byte, pass uint64) []byte {
	at := len(b)
	b = binary.BigEndian.AppendUint64(append(b, markVersion), pass)
	return binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b[at:]))
}

// decodeMark returns a mark's pass number, or 0 if the mark is torn or from a later release.
func decodeMark(b []byte) uint64 {
	const sum = markBytes - 4
	if len(b) != markBytes || b[0] != markVersion || binary.BigEndian.Uint32(b[sum:]) != crc32.ChecksumIEEE(b[:sum]) {
		return 0
	}
	return binary.BigEndian.Uint64(b[1:])
}

// checkMark opens the mark, and refuses a database that lacks passes which were synced.
func (d *DB) checkMark(dir string) error {
	m, synced, err := openMark(d.fs, dir)
	if err != nil {
		return err
	}
	d.mark = m
	last, err := d.LastPass()
	if err != nil || last >= synced {
		return err
	}
	return &DiskError{
		Op: "check", Path: dir, Offset: -1,
		Err: fmt.Errorf("%w: the end of its log is missing: batch %d was confirmed to be on the disk, and %d is the last one there", ErrDamaged, synced, last),
	}
}

// LastPass returns the number of the last synced batch that is in the database; 0:
// there was none.
func (d *DB) LastPass() (uint64, error) {
	v, found, err := d.Get(NodeKey(NodePass))
	if err != nil || !found {
		return 0, err
	}
	n, w := binary.Uvarint(v)
	if w <= 0 || w != len(v) {
		return 0, fmt.Errorf("the number of the last synced pass is damaged: %x", v)
	}
	return n, nil
}

// SetPass numbers a batch that will be synced. The WAL is sequential, so a database with this number also has all
// earlier batches. Numbered batches must be committed one at a time, in ascending order.
func (b *Batch) SetPass(n uint64) {
	b.pass = n
	b.Set(NodeKey(NodePass), binary.AppendUvarint(nil, n))
}
