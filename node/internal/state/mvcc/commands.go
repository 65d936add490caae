package mvcc

import (
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// MaxRenewals is the number of leases that one entry may renew.
const MaxRenewals = 4096

// Settings are the part of the metadata that a history table has in its log.
type Settings struct {
	Retention time.Duration
	// The remaining fields need feature level 4, unless they are 0.
	Start int64 // the revision is raised to it
	Keep  time.Duration
}

// ConfigureEntry returns the log entry that switches a table to history, or changes its settings. It is idempotent.
func ConfigureEntry(s Settings) []byte {
	value := wire.AppendUvarint(nil, uint64(s.Retention))
	if s.Start != 0 || s.Keep != 0 {
		value = wire.AppendUvarint(wire.AppendUvarint(value, uint64(s.Start)), uint64(s.Keep))
	}
	return wire.AppendCommand(nil, &wire.Command{Op: wire.OpConfigure, Value: value})
}

// TickEntry returns the log entry that advances a history table's clock, applies its retention, and trims it.
func TickEntry() []byte { return wire.AppendCommand(nil, &wire.Command{Op: wire.OpTick}) }

// tickFreesFloor is the value of a tick that also deletes what the floor replaced. It needs feature level 4: below it,
// a tick's value has no effect.
const tickFreesFloor = "\x01"

// TickEntryAt returns the tick that trims as much as a feature level allows.
func TickEntryAt(level uint64) []byte {
	if level < wire.Level4 {
		return TickEntry()
	}
	return wire.AppendCommand(nil, &wire.Command{Op: wire.OpTick, Value: []byte(tickFreesFloor)})
}

// RenewalEntry returns the log entry that renews leases. It has no dedup record, but its id must be unique: otherwise an
// earlier entry would answer the proposal.
func RenewalEntry(id api.RequestID, leases []history.LeaseID) []byte {
	v := wire.AppendUvarint([]byte{leaseFormat}, uint64(len(leases)))
	for _, l := range leases {
		v = wire.AppendUvarint(v, uint64(l))
	}
	return wire.AppendCommand(nil, &wire.Command{Op: api.OpRenew, ID: id, Value: v})
}

// overdue is a lease whose deadline has passed.
type overdue struct {
	id       history.LeaseID
	deadline int64
}

func expiryEntry(leases []overdue) []byte {
	v := wire.AppendUvarint([]byte{leaseFormat}, uint64(len(leases)))
	for _, l := range leases {
		v = wire.AppendUvarint(wire.AppendUvarint(v, uint64(l.id)), uint64(l.deadline))
	}
	return wire.AppendCommand(nil, &wire.Command{Op: wire.OpExpire, Value: v})
}
