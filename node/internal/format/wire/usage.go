package wire

import (
	"fmt"
	"math"
	"time"

	"tidal/node/api"
)

// Usage is a node's answer to MethodUsage.
type Usage struct {
	Room     int64 // bytes that the node can take before its disk counts as full
	Replicas []ReplicaUsage
}

// ReplicaUsage is the size of a complete replica, or the progress of an arriving one.
type ReplicaUsage struct {
	Table    api.TableID
	Bytes    int64
	Received int64         // thousandths of the snapshot
	Elapsed  time.Duration // since the snapshot began; 0: there is none
}

// maxReplicaBytes keeps sums of sizes from overflowing.
const maxReplicaBytes = 1 << 46

// AppendUsage appends u.
func AppendUsage(dst []byte, u *Usage) []byte {
	dst = AppendUvarint(append(dst, recordVersion), uint64(u.Room))
	dst = AppendUvarint(dst, uint64(len(u.Replicas)))
	for _, x := range u.Replicas {
		dst = AppendUvarint(AppendUvarint(dst, uint64(x.Table)), uint64(x.Bytes))
		dst = AppendUvarint(AppendUvarint(dst, uint64(x.Received)), millis(x.Elapsed))
	}
	return dst
}

// DecodeUsage is the inverse of AppendUsage.
func DecodeUsage(b []byte) (Usage, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Usage{}, fmt.Errorf("usage: %w", err)
	}
	u := Usage{Room: int64(min(r.Uvarint("room"), math.MaxInt64))}
	u.Replicas = make([]ReplicaUsage, r.Count("replicas", 4))
	for i := range u.Replicas {
		u.Replicas[i] = ReplicaUsage{
			Table: api.TableID(r.Uvarint("table")), Bytes: int64(min(r.Uvarint("bytes"), maxReplicaBytes)),
			Received: int64(min(r.Uvarint("received"), 1000)), Elapsed: r.millis("elapsed"),
		}
	}
	if err := r.Done(); err != nil {
		return Usage{}, fmt.Errorf("usage: %w", err)
	}
	return u, nil
}

// MoveWait is a node's report on a move in which it has a part. A list of them answers MethodWaits.
type MoveWait struct {
	Table api.TableID   // api.MetaGroup for a change of the metadata's voters
	For   time.Duration // since the last progress
	What  string        // completes "waits for"
	// Receiver is the node whose first copy the owner waits for. Only that node sees the copy's progress.
	Receiver string
}

const maxWaitText = 1 << 10

// AppendMoveWaits appends a list of reports.
func AppendMoveWaits(dst []byte, all *[]MoveWait) []byte {
	dst = AppendUvarint(append(dst, recordVersion), uint64(len(*all)))
	for _, w := range *all {
		dst = AppendUvarint(AppendUvarint(dst, uint64(w.Table)), millis(w.For))
		dst = AppendString(AppendString(dst, w.What[:min(len(w.What), maxWaitText)]), w.Receiver)
	}
	return dst
}

// DecodeMoveWaits is the inverse of AppendMoveWaits.
func DecodeMoveWaits(b []byte) ([]MoveWait, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return nil, fmt.Errorf("waiting moves: %w", err)
	}
	all := make([]MoveWait, r.Count("moves", 4))
	for i := range all {
		all[i] = MoveWait{
			Table: api.TableID(r.Uvarint("table")), For: r.millis("time without progress"),
			What: r.String("cause", maxWaitText), Receiver: r.String("receiver", api.MaxNode),
		}
	}
	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("waiting moves: %w", err)
	}
	return all, nil
}
