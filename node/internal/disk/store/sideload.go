package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/kit/defects"
)

// A large log entry lives for about a second, yet pebble would write it to its WAL, flush it and compact it. From
// format 2 on its payload is sideloaded: written once to a file of its own, with a reference in the database.
//
// The file holds a version byte, the length of the key in one byte, the key and the payload. Bytes of an earlier use
// may follow.

const (
	sideloadBytes   = 256 << 10 // smallest payload that is worth a sync of its own
	sideloadVersion = 1
	referenceBytes  = 12
	// sideloadTime bounds the time that a batch spends on files. Each takes several blocking calls, which are slow on an
	// overloaded node; in the batch, all payloads share one sync.
	sideloadTime = 100 * time.Millisecond
)

// reference locates a sideloaded payload. It ends the value of the payload's key.
type reference struct{ file, size, checksum uint32 }

func (r reference) appendTo(b []byte) []byte {
	for _, n := range [...]uint32{r.file, r.size, r.checksum} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return b
}

// readReference returns the reference at the end of a value. A shorter value refers to file 0, which never exists.
func readReference(value []byte) reference {
	if len(value) < referenceBytes {
		return reference{}
	}
	b := value[len(value)-referenceBytes:]
	return reference{binary.BigEndian.Uint32(b), binary.BigEndian.Uint32(b[4:]), binary.BigEndian.Uint32(b[8:])}
}

func sideHeader(key []byte) []byte { return append([]byte{sideloadVersion, byte(len(key))}, key...) }

func checksum(payload []byte) uint32 {
	return crc32.Checksum(payload, crc32.MakeTable(crc32.Castagnoli))
}

// Sideload writes a payload durably to a file, and sets key to prefix followed by a reference to it. The key has at most
// 255 bytes. Sideload returns false, and leaves the batch unchanged, if the payload is small, the database has
// format 1, the batch has used up sideloadTime, or no file can be opened.
func (b *Batch) Sideload(key, prefix, payload []byte) bool {
	d := b.db
	if len(payload) < d.side.minBytes || d.Format() < sideloadFormat || b.err != nil {
		return false
	}
	if len(b.sideloaded) == 0 {
		b.firstSideload = time.Now()
	} else if d.side.timed && time.Since(b.firstSideload) > sideloadTime {
		return false
	}
	file := d.side.acquire(key, len(payload))
	b.sideloaded = append(b.sideloaded, file)
	f, err := d.side.open(file)
	if err != nil {
		return false // for example at the limit of open files
	}
	b.err = errors.Join(d.side.write(f, key, payload), f.Close())
	d.bulk.mark(key)
	b.Set(key, reference{file.number, uint32(len(payload)), checksum(payload)}.appendTo(slices.Clone(prefix)))
	return true
}

// open opens a file for writing, with a durable directory entry.
func (s *sideFiles) open(file *sideFile) (vfs.File, error) {
	f, err := s.fs.OpenReadWrite(s.path(file.number), vfs.WriteCategoryUnspecified)
	if err != nil || file.linked || defects.On(s.defect == SideloadNotLinked) {
		return f, err
	}
	if err := syncFolder(s.fs, s.dir); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	file.linked = true
	return f, nil
}

func (s *sideFiles) write(f vfs.File, key, payload []byte) error {
	header := sideHeader(key)
	if _, err := f.WriteAt(header, 0); err != nil {
		return err
	}
	if _, err := f.WriteAt(payload, int64(len(header))); err != nil || defects.On(s.defect == SideloadNotSynced) {
		return err
	}
	return f.SyncData()
}

// SideloadedSize returns the size of the payload that a value refers to, without reading it. It fails if the file is missing.
func (d *DB) SideloadedSize(value []byte) (int, error) {
	ref := readReference(value)
	if !d.side.has(ref.file) {
		return 0, d.sideDamaged(ref, fs.ErrNotExist)
	}
	return int(ref.size), nil
}

// Sideloaded reads and verifies the payload that a key's value refers to. The key must not change during the call.
func (d *DB) Sideloaded(key, value []byte) ([]byte, error) {
	ref := readReference(value)
	header := sideHeader(key)
	f, err := d.fs.Open(d.side.path(ref.file))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, d.sideDamaged(ref, fs.ErrNotExist)
	}
	if err != nil {
		return nil, fmt.Errorf("read a sideloaded entry: %w", err)
	}
	content := make([]byte, len(header)+int(ref.size))
	_, err = io.ReadFull(f, content)
	err = errors.Join(err, f.Close())
	payload, sameKey := bytes.CutPrefix(content, header)
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return nil, d.sideDamaged(ref, errors.New("the file is truncated"))
	case err != nil:
		return nil, fmt.Errorf("read a sideloaded entry: %w", err)
	case !sameKey || checksum(payload) != ref.checksum:
		return nil, d.sideDamaged(ref, errors.New("the file does not match its log entry"))
	}
	return payload, nil
}

func (d *DB) sideDamaged(ref reference, cause error) error {
	return &DiskError{Op: "check", Path: d.side.path(ref.file), Offset: -1, Err: fmt.Errorf("%w: %w", ErrDamaged, cause)}
}

// readKey returns the key in a file's header. It is empty if a crash left the header incomplete.
func (s *sideFiles) readKey(number uint32) ([]byte, error) {
	f, err := s.fs.Open(s.path(number))
	if err != nil {
		return nil, err
	}
	header, err := io.ReadAll(io.LimitReader(f, 2+255))
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	if len(header) < 2 || len(header) < 2+int(header[1]) {
		return []byte{}, nil
	}
	return header[2 : 2+int(header[1])], nil
}
