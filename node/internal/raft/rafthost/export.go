package rafthost

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/raftlog"
	"tidal/node/kit/defects"
)

// Shipment is a request to send a snapshot to a replica whose next entry the leader has truncated.
type Shipment struct {
	Group    uint64
	From, To uint64 // replica ids
	Term     uint64 // the leader's term
	Node     string // the node of replica To
}

// Shipper queues snapshots for sending. Ship must not block. Every shipment must end with a call of
// ReportSnapshot, whether it succeeded or not.
type Shipper interface {
	Ship(s Shipment)
}

var (
	errStaleShipment = errors.New("the local replica is in a later term, or has applied no entry")
	errNoCheckpoint  = errors.New("the snapshot cannot resume at the receiver's position")
)

// maxCheckpoints bounds the parts that may be lost with a connection: 224 MiB.
const maxCheckpoints = 4096

// ExportOptions configure an Export.
type ExportOptions struct {
	// Estimate puts an estimated size into the head, which needs raftwire.ResumableLevel.
	// Otherwise all pairs are counted first.
	Estimate  bool
	PartBytes int // size at which a part is cut; 0: raftwire.SnapshotPart
	Defect    Defect
}

// Export reads a group's state at one moment, as the parts of a snapshot. It is used by
// one goroutine.
type Export struct {
	o    ExportOptions
	head raftwire.Snapshot
	db   *store.DB
	view *store.View
	buf  []byte

	at          checkpoint
	checkpoints []checkpoint // after each of the latest parts
}

// checkpoint is the position of an Export between two parts.
type checkpoint struct {
	parts uint64
	bytes int64 // of those parts
	sum   raftwire.SnapshotSum
	key   []byte // of the next pair; nil: none is left
	ended bool   // the end was among the parts
}

// NewExport opens a consistent view of a group's state. The view's applied index becomes the snapshot's
// index, which may be later than the one raft asked for.
func NewExport(db *store.DB, s Shipment, o ExportOptions) (*Export, error) {
	view, err := db.View(store.GroupKey(s.Group, store.SubApplied), store.GroupKey(s.Group, store.SubBeyond))
	if err != nil {
		return nil, err
	}
	e := &Export{db: db, view: view, o: o}
	e.o.PartBytes = cmp.Or(o.PartBytes, raftwire.SnapshotPart)
	e.head = raftwire.Snapshot{Group: s.Group, From: s.From, To: s.To, Term: s.Term}
	if err = e.measure(); err == nil {
		err = e.checkQuarantine()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("group %d: snapshot: %w", s.Group, err), view.Close())
	}
	return e, nil
}

// checkQuarantine fails if the replica is quarantined. Snapshots would spread its divergent state,
// eventually to a majority.
func (e *Export) checkQuarantine() error {
	quarantined, err := Quarantined(e.db, e.head.Group, e.head.From)
	if err == nil && quarantined {
		err = errQuarantined
	}
	return err
}

// measure fills the head with the applied position and the size.
func (e *Export) measure() error {
	key := store.GroupKey(e.head.Group, store.SubApplied)
	if !e.view.Seek(key) || !bytes.Equal(e.view.Key(), key) {
		return errors.Join(errStaleShipment, e.view.Err())
	}
	a, err := raftlog.ReadApplied(e.view.Value())
	if err != nil {
		return err
	}
	if a.Index == 0 || a.Term > e.head.Term {
		return errStaleShipment
	}
	e.head.Index = a.Index
	e.head.IndexTerm = a.Term
	e.head.Conf = a.Conf
	if e.o.Estimate {
		e.head.Estimated = true
		e.head.Bytes, err = e.db.DiskUsage(store.GroupKey(e.head.Group, store.SubState), store.GroupKey(e.head.Group, store.SubBeyond))
		return err
	}
	for ok := e.rewind(); ok; ok = e.advance() {
		e.head.Pairs++
		e.head.Bytes += uint64(len(e.key()) + len(e.view.Value()))
	}
	return e.view.Err()
}

func (e *Export) rewind() bool {
	return e.skip(e.view.Seek(store.GroupKey(e.head.Group, store.SubState)))
}

func (e *Export) advance() bool { return e.skip(e.view.Next()) }

// skip omits a keyspace under the defect LossySnapshot.
func (e *Export) skip(ok bool) bool {
	for ok && defects.On(e.o.Defect == LossySnapshot) && e.key()[0] == store.SubState+1 {
		ok = e.view.Next()
	}
	return ok
}

// key is the current key inside the group's range.
func (e *Export) key() []byte { return e.view.Key()[store.GroupPrefix:] }

// Progress returns the snapshot's index and the bytes of the parts so far.
func (e *Export) Progress() (index uint64, sent int64) { return e.head.Index, e.at.bytes }

// Next returns the next part, which is valid until the next call, or io.EOF after the last.
func (e *Export) Next() (part []byte, err error) {
	more := false
	switch {
	case e.at.ended:
		return nil, io.EOF
	case e.at.parts == 0:
		more = e.rewind()
		part, err = raftwire.AppendSnapshot(nil, &e.head)
	case e.at.key == nil:
		// The replica may have been quarantined meanwhile. A snapshot without its end is not installed.
		part = raftwire.AppendSnapshotEnd(nil, e.at.sum)
		err = e.checkQuarantine()
		e.at.ended = true
	default:
		part, more = e.pairs()
	}
	if err = errors.Join(err, e.view.Err()); err != nil {
		return nil, err
	}
	e.at.parts++
	e.at.bytes += int64(len(part))
	e.at.key = nil
	if more {
		e.at.key = slices.Clone(e.view.Key())
	}
	e.checkpoints = append(e.checkpoints[max(len(e.checkpoints)-maxCheckpoints, 0):], e.at)
	return part, nil
}

// pairs returns a part of pairs, and whether more pairs follow.
func (e *Export) pairs() (part []byte, more bool) {
	e.buf = raftwire.AppendPairsHeader(e.buf[:0])
	for more = true; more && len(e.buf) < e.o.PartBytes; more = e.advance() {
		e.buf = raftwire.AppendPair(e.buf, e.key(), e.view.Value())
	}
	e.at.sum.Add(e.buf)
	return e.buf, more
}

// Resume rewinds to the position after the given number of parts, the head included.
func (e *Export) Resume(parts uint64) error {
	i := slices.IndexFunc(e.checkpoints, func(c checkpoint) bool { return c.parts == parts })
	if i < 0 {
		return errNoCheckpoint
	}
	e.at = e.checkpoints[i]
	e.checkpoints = e.checkpoints[:i+1]
	if e.at.key != nil && !e.view.Seek(e.at.key) {
		return errors.Join(errNoCheckpoint, e.view.Err())
	}
	return nil
}

// Close releases the view.
func (e *Export) Close() error { return e.view.Close() }

var errQuarantined = errors.New("the local replica differs from the others: it is quarantined and sends no snapshots")

// Quarantine quarantines a replica that differs from the majority: it sends no snapshots. The caller
// deletes store.QuarantineKey once the replica's state has been replaced.
func Quarantine(b *store.Batch, group, replica uint64) {
	b.Set(store.QuarantineKey(group), wire.AppendUvarint(nil, replica))
}

// Quarantined reports whether a replica is quarantined.
func Quarantined(db *store.DB, group, replica uint64) (bool, error) {
	v, found, err := db.Get(store.QuarantineKey(group))
	if err != nil || !found {
		return false, err
	}
	in := wire.NewReader(v)
	marked := in.Uvarint("replica")
	if err := in.Done(); err != nil {
		return false, fmt.Errorf("read the quarantine mark of group %d: %w", group, err)
	}
	return marked == replica, nil
}
