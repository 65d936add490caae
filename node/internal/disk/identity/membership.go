package identity

import (
	"fmt"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
)

// admissionVersion is the first byte of the stored admission.
const admissionVersion = 1

func encodeAdmission(replica uint64) []byte {
	return wire.AppendUvarint([]byte{admissionVersion}, replica)
}

func loadAdmission(db *store.DB) (uint64, error) {
	v, found, err := db.Get(store.NodeKey(store.NodeAdmission))
	if err != nil || !found {
		return 0, err
	}
	r := wire.NewReader(v)
	if version := r.Byte("version of the admission"); r.Err() == nil && version != admissionVersion {
		return 0, fmt.Errorf("the admission on disk is of version %d, this binary reads version %d", version, admissionVersion)
	}
	replica := r.Uvarint("replica id")
	if err := r.Done(); err != nil {
		return 0, fmt.Errorf("the admission on disk: %w", err)
	}
	return replica, nil
}

// WriteMembership stores the cluster that this node belongs to. replica is the raft id of a node
// that was admitted later, and 0 for a founder.
func WriteMembership(db *store.DB, f *wire.Formation, replica uint64) error {
	b := db.NewBatch()
	b.Set(store.NodeKey(store.NodeFormation), wire.AppendFormation(nil, f))
	if replica != 0 {
		b.Set(store.NodeKey(store.NodeAdmission), encodeAdmission(replica))
	}
	return b.Commit(true)
}
