package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
)

// ErrNewer is wrapped by a decoder's error for a kind or version that only a later release knows.
var ErrNewer = errors.New("newer than this release")

// The flag bits of a command. Append only. An unknown bit is an error, because it would change the
// command's effect.
const (
	flagKeyed    = 1 << 0
	flagIfMatch  = 1 << 1
	flagIfAbsent = 1 << 2
	flagIfExists = 1 << 3
	flagsKnown   = flagKeyed | flagIfMatch | flagIfAbsent | flagIfExists

	flagNoPuts     = 1 << 4 // only of a transaction
	flagWideDelete = 1 << 5 // likewise; it needs feature level 4
	flagStamped    = 1 << 6 // of any command; it needs feature level 4
)

// Operations in the log of a history table that no client sends. They need feature level 3. Append only.
const (
	OpConfigure api.Op = 0x80 + iota // switches the table to history, or changes its retention
	OpTick                           // applies the retention and trims the history
	OpExpire                         // ends overdue leases
)

// Command is a write in a table's raft log.
type Command struct {
	Op       api.Op        // a write, or one of the operations above
	ID       api.RequestID // zero: the write is not deduplicated
	Keyed    bool          // ID comes from a client's Idempotency-Key and is kept longer
	Hash     [16]byte      // RequestHash; detects a different request with the same id
	Born     uint64        // highest index of the table known when the request was accepted; 0: none
	IfMatch  []api.Version // the row's version must be one of these; empty: no condition
	IfAbsent bool          // the row must not exist
	IfExists bool          // the row must exist
	NoPuts   bool          // the transaction has no put in any branch; it spares AddsNoRows the decoding
	// WideDelete lets one range delete of the transaction have history.MaxDeleted rows.
	WideDelete bool
	Stamp      Stamp  // zero below feature level 4, and in a table without history
	Key        string // of a put or a delete
	// Value is a put's value, the output of AppendChanges for a batch, or the arguments of an operation of history tables.
	Value []byte
}

// CommandOf returns the command of a write to a table, with its hash.
func CommandOf(table api.TableID, q *api.Request) Command {
	c := Command{
		Op: q.Op, ID: q.ID, Keyed: q.Keyed, Born: q.Born.Index,
		IfMatch: q.IfMatch, IfAbsent: q.IfNoneMatch, IfExists: q.IfExists, Key: q.Key, Value: q.Value,
	}
	if q.Op == api.OpBatch {
		c.Value = AppendChanges(nil, q.Changes)
	}
	c.Hash = c.RequestHash(table)
	return c
}

// RequestHash computes Hash: the first half of a SHA-256 over the table, operation, conditions,
// key and value.
func (c *Command) RequestHash(table api.TableID) [16]byte {
	head := make([]byte, 0, 48+len(c.Key))
	head = binary.BigEndian.AppendUint64(head, uint64(table))
	head = append(head, byte(c.Op), c.flags()&^(flagKeyed|flagNoPuts|flagWideDelete|flagStamped))
	head = appendTags(head, c.IfMatch)
	head = AppendString(head, c.Key)
	h := sha256.New()
	h.Write(head)
	h.Write(c.Value)
	var sum [sha256.Size]byte
	h.Sum(sum[:0])
	return [16]byte(sum[:16])
}

func (c *Command) flags() byte {
	return byte(bit(c.Keyed, flagKeyed) | bit(len(c.IfMatch) > 0, flagIfMatch) | bit(c.IfAbsent, flagIfAbsent) | bit(c.IfExists, flagIfExists) |
		bit(c.NoPuts, flagNoPuts) | bit(c.WideDelete, flagWideDelete) | bit(c.Stamp.Time != 0, flagStamped))
}

// AppendCommand appends the stored form of c to dst.
func AppendCommand(dst []byte, c *Command) []byte {
	dst = slices.Grow(dst, 80+len(c.Stamp.Client)+len(c.Key)+len(c.Value))
	dst = append(dst, recordVersion, byte(c.Op), c.flags())
	dst = append(dst, c.ID[:]...)
	dst = append(dst, c.Hash[:]...)
	dst = AppendUvarint(dst, c.Born)
	if len(c.IfMatch) > 0 {
		dst = appendTags(dst, c.IfMatch)
	}
	if c.Stamp.Time != 0 {
		dst = AppendStamp(dst, c.Stamp)
	}
	dst = AppendString(dst, c.Key)
	return AppendBytes(dst, c.Value)
}

// DecodeCommand is the inverse of AppendCommand. Value aliases b. The error names
// the field that is wrong, or wraps ErrNewer.
func DecodeCommand(b []byte) (Command, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Command{}, fmt.Errorf("command: %w", err)
	}
	c := Command{Op: api.Op(r.Byte("op"))}
	flags := r.Byte("flags")
	stamped := flags&flagStamped != 0
	flags &^= flagStamped
	if c.Op == api.OpTxn {
		c.NoPuts = flags&flagNoPuts != 0
		c.WideDelete = flags&flagWideDelete != 0
		flags &^= flagNoPuts | flagWideDelete
	}
	ofRow := c.Op == api.OpPut || c.Op == api.OpDelete
	switch {
	case r.Err() != nil:
		return Command{}, fmt.Errorf("command: %w", r.Err())
	case !c.Op.Writes() && (c.Op < OpConfigure || c.Op > OpExpire):
		return Command{}, fmt.Errorf("command: op %d: %w", c.Op, ErrNewer)
	case flags&^byte(flagsKnown) != 0:
		return Command{}, fmt.Errorf("command: flags %#x: %w, which knows %#x", flags, ErrNewer, flagsKnown)
	case !ofRow && flags&^flagKeyed != 0:
		return Command{}, fmt.Errorf("command: a %s with a condition: %w", c.Op, ErrNewer)
	}
	c.Keyed = flags&flagKeyed != 0
	c.IfAbsent = flags&flagIfAbsent != 0
	c.IfExists = flags&flagIfExists != 0
	c.ID = r.Array16("request id")
	c.Hash = r.Array16("request hash")
	c.Born = r.Uvarint("born")
	if flags&flagIfMatch != 0 {
		c.IfMatch = r.tags("if-match")
	}
	if stamped {
		c.Stamp = r.Stamp()
	}
	if stamped && c.Stamp.Time == 0 {
		r.Fail("stamp", "it has no time")
	}
	c.Key = r.String("key", api.MaxHistoryKey)
	c.Value = r.Bytes("value", c.MaxValue())
	if err := r.Done(); err != nil {
		return Command{}, fmt.Errorf("command: %w", err)
	}
	return c, nil
}

// MaxValue returns the limit of the command's Value, in bytes.
func (c *Command) MaxValue() int {
	switch c.Op {
	case api.OpPut, api.OpDelete:
		return api.MaxValue
	case api.OpTxn:
		return MaxTxn
	default:
		return api.MaxBatch
	}
}

// AddsNoRows reports whether an encoded command adds no row and no lease, so that a full disk takes it.
func AddsNoRows(b []byte) bool {
	// Every appended entry is checked, and most have puts.
	if len(b) < 3 || api.Op(b[1]) == api.OpPut || (api.Op(b[1]) == api.OpTxn && b[2]&flagNoPuts == 0) {
		return false
	}
	c, err := DecodeCommand(b)
	if err != nil || c.Op != api.OpBatch {
		return err == nil && c.Op != api.OpGrant && c.Op != api.OpLoad
	}
	each := ReadChanges(c.Value)
	for each.Next() {
		if !each.Delete {
			return false
		}
	}
	return each.Err() == nil
}

// lastStampTime is the end of the year 9999, which is the last that RFC 3339 can write.
const lastStampTime = 253_402_300_799_999

// Stamp labels a write with its time and its client. No guarantee depends on it.
type Stamp struct {
	Time   int64  // Unix milliseconds, by the owner's wall clock; 0: there is no stamp
	Client string // "" if the owner has made the write, as for the expiry of a lease
}

// NewStamp returns a stamp that every replica can read, whatever the clock says.
func NewStamp(now time.Time, client string) Stamp {
	return Stamp{Time: min(max(now.UnixMilli(), 1), lastStampTime), Client: clip.To(client, maxPrincipal)}
}

// AppendStamp appends s.
func AppendStamp(dst []byte, s Stamp) []byte {
	return AppendString(AppendUvarint(dst, uint64(s.Time)), s.Client)
}

// Stamp reads the output of AppendStamp.
func (r *Reader) Stamp() Stamp {
	ms := r.Uvarint("time")
	if ms > lastStampTime {
		r.Fail("time", "it is after the year 9999")
	}
	return Stamp{Time: int64(ms), Client: r.String("client", maxPrincipal)}
}
