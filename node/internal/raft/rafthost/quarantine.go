package rafthost

import (
	"errors"
	"fmt"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
)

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
