package wire

import (
	"math"
	"time"

	"tidal/node/api"
)

const heartbeatFormat = 1

// LoadLevel is the feature level from which heartbeats have the fields Backlog and Overloaded.
const LoadLevel = 2

// Flags in a heartbeat's trailing byte, which is omitted if it is 0.
const (
	flagBacklog = 1 << iota
	flagOverloaded
	flagHeadroom // a number follows the byte
)

// Owned is a table that the sender of a heartbeat owns.
type Owned struct {
	Table   api.TableID
	Term    uint64 // raft term of the ownership
	Replica uint64 // raft id of the sender's replica
	// Frontier is the owner's commit index at the time of the announcement, after it applied an entry
	// of its own term.
	Frontier uint64
}

// Heartbeat is a node's periodic message to each peer.
type Heartbeat struct {
	Seq   uint64        // counts the heartbeats of one connection from 1
	Pass  uint64        // the sender's last synced pass
	Full  bool          // Owned is complete; otherwise it holds the changes since the last heartbeat
	Owned []Owned       // tables owned
	Gone  []api.TableID // tables no longer owned
	Hears []string      // nodes that the sender hears
	// Age is the time since the sender's raft loop finished a pass, in whole milliseconds. A healthy
	// loop does so at least every 100 ms. A stalled node can neither own nor serve a table.
	Age time.Duration
	// DiskFull means that the sender's disk is full, so it accepts no log entries of tables.
	DiskFull bool
	// DedupFullMade and DedupFullKeyed mean that the sender's dedup cache is full, for node-generated ids and
	// for idempotency keys respectively.
	DedupFullMade, DedupFullKeyed bool
	// Quarantined lists the tables whose replicas on the sender are quarantined.
	Quarantined []api.TableID
	// Backlog means that the sender's database is behind with flushes or compactions.
	Backlog bool
	// Overloaded means that the sender's processors are saturated, so that its messages may be late.
	Overloaded bool
	// Headroom is the bytes that deletes may write on the sender's disk. It is nil below LoadLevel.
	Headroom *int64
}

// AppendHeartbeat appends h.
func AppendHeartbeat(dst []byte, h *Heartbeat) []byte {
	dst = append(dst, heartbeatFormat)
	dst = AppendUvarint(dst, h.Seq)
	dst = AppendUvarint(dst, h.Pass)
	dst = AppendBool(dst, h.Full)
	dst = AppendUvarint(dst, uint64(len(h.Owned)))
	for _, o := range h.Owned {
		dst = AppendUvarint(dst, uint64(o.Table))
		dst = AppendUvarint(dst, o.Term)
		dst = AppendUvarint(dst, o.Replica)
		dst = AppendUvarint(dst, o.Frontier)
	}
	dst = AppendUvarint(dst, uint64(len(h.Gone)))
	for _, t := range h.Gone {
		dst = AppendUvarint(dst, uint64(t))
	}
	dst = appendTexts(dst, h.Hears)
	dst = AppendBool(AppendUvarint(dst, millis(h.Age)), h.DiskFull)
	dst = AppendUvarint(AppendBool(AppendBool(dst, h.DedupFullMade), h.DedupFullKeyed), uint64(len(h.Quarantined)))
	for _, t := range h.Quarantined {
		dst = AppendUvarint(dst, uint64(t))
	}
	var flags byte
	if h.Backlog {
		flags |= flagBacklog
	}
	if h.Overloaded {
		flags |= flagOverloaded
	}
	if h.Headroom != nil {
		return AppendUvarint(append(dst, flags|flagHeadroom), uint64(*h.Headroom))
	}
	if flags != 0 {
		dst = append(dst, flags)
	}
	return dst
}

// DecodeHeartbeat is the inverse of AppendHeartbeat. Trailing fields of later releases are ignored.
func DecodeHeartbeat(b []byte) (*Heartbeat, error) {
	r := NewReader(b)
	r.format("heartbeat format", heartbeatFormat)
	h := &Heartbeat{Seq: r.Uvarint("sequence"), Pass: r.Uvarint("pass"), Full: r.Bool("full")}
	if n := r.Count("owned tables", 4); n > 0 {
		h.Owned = make([]Owned, n)
	}
	for i := range h.Owned {
		h.Owned[i] = Owned{
			Table:   api.TableID(r.Uvarint("owned table")),
			Term:    r.Uvarint("owned table's term"),
			Replica: r.Uvarint("owned table's replica"),

			Frontier: r.Uvarint("owned table's frontier"),
		}
	}
	if n := r.Count("tables no longer owned", 1); n > 0 {
		h.Gone = make([]api.TableID, n)
	}
	for i := range h.Gone {
		h.Gone[i] = api.TableID(r.Uvarint("table no longer owned"))
	}
	if n := r.Count("nodes heard", 1); n > 0 {
		h.Hears = make([]string, n)
	}
	for i := range h.Hears {
		h.Hears[i] = r.String("node heard", api.MaxNode)
	}
	h.Age = r.millis("age of the last turn")
	h.DiskFull = r.Bool("crowded")
	h.DedupFullMade = r.Bool("answers of nodes")
	h.DedupFullKeyed = r.Bool("answers of keys")
	if n := r.Count("quarantined tables", 1); n > 0 {
		h.Quarantined = make([]api.TableID, n)
	}
	for i := range h.Quarantined {
		h.Quarantined[i] = api.TableID(r.Uvarint("quarantined table"))
	}
	var flags byte
	if len(r.Rest()) > 0 {
		flags = r.Byte("flags")
	}
	h.Backlog = flags&flagBacklog != 0
	h.Overloaded = flags&flagOverloaded != 0
	if flags&flagHeadroom != 0 {
		h.Headroom = new(int64(min(r.Uvarint("headroom"), math.MaxInt64)))
	}
	if r.Err() != nil {
		return nil, r.Err()
	}
	return h, nil
}
