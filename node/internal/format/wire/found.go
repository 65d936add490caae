package wire

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"

	"tidal/node/api"
)

// Founding asks a member to propose a cluster without some of the listed members.
type Founding struct {
	List    string   // the configured member list, which must be equal on all founders
	Members []string // the available members
}

// AppendFounding appends f.
func AppendFounding(dst []byte, f *Founding) []byte {
	dst = AppendString(append(dst, recordVersion), f.List)
	dst = appendTexts(dst, f.Members)
	return dst
}

// DecodeFounding is the inverse of AppendFounding.
func DecodeFounding(b []byte) (Founding, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return Founding{}, fmt.Errorf("founding: %w", err)
	}
	f := Founding{List: r.String("member list", 1<<16)}
	f.Members = make([]string, r.Count("members", 1))
	for i := range f.Members {
		f.Members[i] = r.String("member", api.MaxNode)
	}
	if err := r.Done(); err != nil {
		return Founding{}, fmt.Errorf("founding: %w", err)
	}
	return f, nil
}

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

// Below feature level longIDLevel, members may be unable to decode a node id of more than
// shortID bytes.
const (
	longIDLevel = 2
	shortID     = 32
)

// CheckNodeIDs returns a conflict if the command names a node whose id is too long for the log of
// a cluster at that feature level. It covers the fields that a user or a joining node fills in.
func (c *MetaCommand) CheckNodeIDs(level uint64) error {
	if level >= longIDLevel {
		return nil
	}
	for _, id := range append([]string{c.Joiner.Node, c.Node, c.From, c.To, c.Roll.Node}, c.Nodes...) {
		if len(id) > shortID && len(id) <= api.MaxNode { // a longer one is malformed at every level
			return &api.Error{
				Code:    api.CodeConflict,
				Message: fmt.Sprintf("node id %s has %d characters: more than %d need feature level %d", id, len(id), shortID, longIDLevel),
				Hint:    "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone), or use a shorter id",
			}
		}
	}
	return nil
}
