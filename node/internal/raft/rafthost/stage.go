package rafthost

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/raftlog"
)

// stagedFile is the size at which a staged file is cut, in bytes of keys and values.
const stagedFile = 64 << 20

var errDamaged = errors.New("the snapshot is corrupt")

// Stage holds an incoming snapshot in files outside the database, which replace the replica's state
// atomically. It is not safe for concurrent use.
type Stage struct {
	db       *store.DB
	dir      string
	head     raftwire.Snapshot
	arriving SnapshotSink

	files    []string    // paths of the finished files
	file     *store.File // the file being written, or nil
	size     int         // bytes of keys and values in file
	lastKey  []byte      // the latest key; keys must ascend
	sum      raftwire.SnapshotSum
	pairs    uint64
	bytes    uint64
	complete bool // the end was received and verified

	stored  uint64     // bytes on the disk, of the finished files
	syncing chan error // result of the file that is closed in the background; nil: none
}

// NewStage starts a stage from the first part of a snapshot. It empties dir, which must be on the file
// system of the database. arrive returns the consumer of the replica's pairs.
func NewStage(db *store.DB, dir string, first []byte, arrive func(group, replica uint64) (SnapshotSink, error)) (*Stage, error) {
	head, err := raftwire.DecodeSnapshot(first)
	if err != nil {
		return nil, err
	}
	arriving, err := arrive(head.Group, head.To)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(db.RemoveFolder(dir), db.MakeFolder(dir)); err != nil {
		return nil, err
	}
	return &Stage{db: db, dir: dir, head: head, arriving: arriving}, nil
}

// Head returns the snapshot's header.
func (s *Stage) Head() *raftwire.Snapshot { return &s.head }

// Received returns the bytes of the keys and values so far.
func (s *Stage) Received() uint64 { return s.bytes }

// progress compares what has arrived with the size in the head.
func (s *Stage) progress() progress {
	if !s.head.Estimated {
		return progress{s.bytes, s.head.Bytes}
	}
	stored := s.stored
	if s.file != nil {
		stored += s.file.Size()
	}
	if s.complete {
		return progress{stored, stored}
	}
	return progress{stored, max(s.head.Bytes, stored+stored/100+1)}
}

// Take adds the next part, and reports whether it was the last. The snapshot is then verified and synced.
func (s *Stage) Take(part []byte) (whole bool, err error) {
	if s.complete {
		return false, fmt.Errorf("%w: a part after the end", errDamaged)
	}
	last, sum, err := raftwire.DecodePart(part, s.add)
	if err != nil {
		return false, err
	}
	if !last {
		s.sum.Add(part)
		return false, nil
	}
	if s.sum != sum || (!s.head.Estimated && (s.pairs != s.head.Pairs || s.bytes != s.head.Bytes)) {
		return false, fmt.Errorf("%w: received %d pairs, %d bytes, checksum %08x; expected %d pairs, %d bytes, checksum %08x",
			errDamaged, s.pairs, s.bytes, s.sum, s.head.Pairs, s.head.Bytes, sum)
	}
	s.complete = true
	return true, errors.Join(s.arriving.Done(), s.closeFile())
}

func (s *Stage) add(key, value []byte) error {
	if len(key) == 0 || key[0] < store.SubState || key[0] >= store.SubBeyond || bytes.Compare(key, s.lastKey) <= 0 {
		return fmt.Errorf("%w: key %x after %x", errDamaged, key, s.lastKey)
	}
	if s.file == nil {
		if err := s.openFile(); err != nil {
			return err
		}
	}
	if err := s.file.Set(append(store.GroupKey(s.head.Group, key[0]), key[1:]...), value); err != nil {
		return err
	}
	if err := s.arriving.Add(key, value); err != nil {
		return err
	}
	s.lastKey = append(s.lastKey[:0], key...)
	s.pairs++
	s.bytes += uint64(len(key) + len(value))
	s.size += len(key) + len(value)
	if s.size >= stagedFile {
		return s.rotateFile()
	}
	return nil
}

func (s *Stage) openFile() (err error) {
	s.size = 0
	s.file, err = s.db.CreateFile(filepath.Join(s.dir, fmt.Sprintf("%06d.sst", len(s.files)+1)))
	return err
}

// rotateFile closes the current file in the background, while the next one is filled.
func (s *Stage) rotateFile() error {
	if err := s.awaitSync(); err != nil {
		return err
	}
	f := s.detachFile()
	result := make(chan error, 1)
	s.syncing = result
	go func() { result <- f.Close() }()
	return nil
}

// closeFile closes the current file, if there is one, and returns when all files are synced.
func (s *Stage) closeFile() error {
	if s.file == nil {
		return s.awaitSync()
	}
	return errors.Join(s.detachFile().Close(), s.awaitSync())
}

func (s *Stage) detachFile() *store.File {
	f := s.file
	s.file = nil
	s.files = append(s.files, f.Path())
	s.stored += f.Size()
	return f
}

func (s *Stage) awaitSync() error {
	if s.syncing == nil {
		return nil
	}
	err := <-s.syncing
	s.syncing = nil
	return err
}

// ingest replaces all data of the replica with the snapshot and a hard state. It returns when the change
// is durable.
func (s *Stage) ingest(a raftlog.Applied, h raftlog.HardState) error {
	records, err := raftlog.Records(s.head.Group, s.head.To, a, h)
	if err != nil {
		return err
	}
	if err := s.openFile(); err != nil {
		return err
	}
	for _, r := range records {
		if err := s.file.Set(r.Key, r.Value); err != nil {
			return err
		}
	}
	if err := s.closeFile(); err != nil {
		return err
	}
	lo, hi := store.GroupRange(s.head.Group)
	return s.db.Ingest(lo, hi, s.files)
}

// Drop removes the staging directory, with any files that were not ingested.
func (s *Stage) Drop() error {
	return errors.Join(s.closeFile(), s.db.RemoveFolder(s.dir))
}
