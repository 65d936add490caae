package history

import (
	"encoding/binary"
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
)

// MaxRevision is the highest revision that a load may give a row or a table. It leaves room for all later writes.
const MaxRevision = 1 << 62

// LoadStep is a step of a restore or an import.
type LoadStep uint8

// The steps. Their numbers are in the log: append only.
const (
	// LoadBegin closes the table to clients, and stops its clock. An open table must have no rows and no leases.
	LoadBegin LoadStep = iota
	// LoadRows writes leases and rows into a closed table, without events. It overwrites those that exist.
	LoadRows
	// LoadOpen opens the table at Revision, or at the revision of its newest row if that is higher, and compacts it
	// there. The leases start with their whole TTLs.
	LoadOpen
)

// Load is the request of api.OpLoad. Every step may be repeated. Encoded, it has at most api.MaxBatch bytes.
type Load struct {
	Step LoadStep

	// Of LoadRows, in this order:
	Leases  []Lease // only ID and TTL are used
	Rows    []Row   // the lease of each must be in this request or an earlier one
	Deletes []string

	Revision int64 // of LoadOpen
}

// Check returns an error if the load is invalid whatever the table holds.
func (l *Load) Check() error {
	bad := func(format string, args ...any) error {
		return apierr.BadRequest(format, args...)
	}
	if n := len(l.Leases) + len(l.Rows) + len(l.Deletes); n > MaxRows {
		return &api.Error{Code: api.CodeTooLarge, Message: fmt.Sprintf("a load has %d rows and leases: the limit is %d", n, MaxRows)}
	}
	if l.Revision < 0 || l.Revision > MaxRevision {
		return bad("revision %d is not between 0 and %d", l.Revision, int64(MaxRevision))
	}
	for _, lease := range l.Leases {
		if lease.ID == 0 {
			return bad("a lease has the id 0")
		}
	}
	for i := range l.Rows {
		switch row := &l.Rows[i]; {
		case row.Key == "" || len(row.Key) > api.MaxHistoryKey:
			return bad("a key has %d bytes: want 1 to %d", len(row.Key), api.MaxHistoryKey)
		case len(row.Value) > api.MaxHistoryValue:
			return bad("the value of row %q has %d bytes: the limit is %d", row.Key, len(row.Value), api.MaxHistoryValue)
		case row.Created < 1 || row.Modified < row.Created || row.Modified > MaxRevision || row.Writes < 1:
			return bad("row %q has impossible revisions: created %d, modified %d, %d writes", row.Key, row.Created, row.Modified, row.Writes)
		}
	}
	return nil
}

// AppendLoad appends l.
func AppendLoad(dst []byte, l *Load) []byte {
	dst = binary.AppendVarint(append(dst, format, byte(l.Step)), l.Revision)
	dst = wire.AppendUvarint(dst, uint64(len(l.Leases)))
	for i := range l.Leases {
		dst = binary.AppendVarint(binary.AppendVarint(dst, int64(l.Leases[i].ID)), l.Leases[i].TTL)
	}
	dst = wire.AppendUvarint(dst, uint64(len(l.Rows)))
	for i := range l.Rows {
		dst = appendRow(dst, &l.Rows[i])
	}
	dst = wire.AppendUvarint(dst, uint64(len(l.Deletes)))
	for _, key := range l.Deletes {
		dst = wire.AppendString(dst, key)
	}
	return dst
}

// DecodeLoad is the inverse of AppendLoad, for a load that passes Check. Values alias b.
func DecodeLoad(b []byte) (*Load, error) {
	r := newReader(b)
	l := &Load{Step: LoadStep(r.enum("step", uint8(LoadOpen))), Revision: r.number("revision")}
	l.Leases = list(r, "leases", 2, func() Lease { return Lease{ID: LeaseID(r.number("lease")), TTL: r.number("ttl")} })
	l.Rows = list(r, "rows", minRow, r.row)
	l.Deletes = list(r, "deletes", 1, r.key)
	if err := r.Done(); err != nil {
		return nil, err
	}
	if err := l.Check(); err != nil {
		return nil, err
	}
	return l, nil
}
