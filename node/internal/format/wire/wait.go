package wire

import (
	"fmt"
	"time"

	"tidal/node/api"
)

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
