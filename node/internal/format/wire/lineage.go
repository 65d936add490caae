package wire

import (
	"crypto/rand"
	"encoding/binary"

	"tidal/node/api"
)

// The second half of a cluster id is a counter. It starts at a random value, and a recovery adds one.
// So the ids in a handshake show that one cluster was recovered from the other, and no stored or
// sent format has to hold a list of predecessors.

const (
	counterAt     = 8    // offset of the counter in a cluster id
	maxRecoveries = 1024 // two unrelated counters are this close with a probability of 2^-54
)

// NewClusterID returns the id of a cluster that is recovered from predecessor, or of an unrelated
// cluster if predecessor is zero.
func NewClusterID(predecessor api.ClusterID) (id api.ClusterID) {
	_, _ = rand.Read(id[:]) // never fails
	if !predecessor.IsZero() {
		binary.BigEndian.PutUint64(id[counterAt:], counter(predecessor)+1)
	}
	return id
}

// RecoveredFrom reports whether cluster id comes from cluster old by one or more recoveries.
func RecoveredFrom(id, old api.ClusterID) bool {
	recoveries := counter(id) - counter(old)
	return recoveries >= 1 && recoveries <= maxRecoveries
}

func counter(id api.ClusterID) uint64 { return binary.BigEndian.Uint64(id[counterAt:]) }
