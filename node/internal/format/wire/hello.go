package wire

import (
	"fmt"

	"tidal/node/api"
)

// Levels returns the feature levels that this release supports. One number versions all stored and
// peer formats. A level's formats are written only after the metadata has reached that level;
// until then every member can be downgraded. Every release supports all earlier levels, so Min stays 1.
func Levels() api.Levels { return api.Levels{Min: 1, Max: Level5} }

// Level3 is the feature level of automatic certificates, history tables and access grants.
const Level3 = 3

// Level4 is the feature level of read-only tables, limits, defaults and preferred zones.
const Level4 = 4

// Level5 is the feature level of tables that the metadata closes for a restore.
const Level5 = 5

// ConnKind is the purpose of a connection between nodes. Numbers are on the wire: append only.
type ConnKind byte

// The kinds.
const (
	ConnRaft     ConnKind = iota + 1 // the dialling side's raft messages and heartbeats
	ConnCall                         // the dialling side's calls, and their replies
	ConnSnapshot                     // one snapshot from the dialling side
)

// String returns the kind's name, as in logs.
func (k ConnKind) String() string {
	switch k {
	case ConnRaft:
		return "raft"
	case ConnCall:
		return "call"
	case ConnSnapshot:
		return "snapshot"
	}
	return fmt.Sprintf("kind%d", byte(k))
}

// MaxHello and MaxVerdict are the payload limits of the handshake frames, in bytes.
const (
	MaxHello   = 4 << 10
	MaxVerdict = 16 << 10
)

const (
	helloFormat = 1
	maxName     = 256 // of a cluster's name and a release's version
)

// Hello is the first message from each side of a connection. Its format can only grow at its end,
// since releases of any age must be able to read it.
type Hello struct {
	Min, Max    uint64 // supported feature levels
	Kind        ConnKind
	ClusterID   api.ClusterID // zero while the node belongs to no cluster
	Cluster     string        // configured name
	Disk        api.DiskID
	Incarnation api.Incarnation // names the node too
	Pass        uint64          // last synced pass on the disk when the node started
	Version     string          // release
	Address     string          // advertised URL
}

// AppendHello appends h.
func AppendHello(dst []byte, h *Hello) []byte {
	dst = append(dst, helloFormat)
	dst = AppendUvarint(dst, h.Min)
	dst = AppendUvarint(dst, h.Max)
	dst = append(dst, byte(h.Kind))
	dst = append(dst, h.ClusterID[:]...)
	dst = AppendString(dst, h.Cluster)
	dst = append(dst, h.Disk[:]...)
	dst = AppendIncarnation(dst, h.Incarnation)
	dst = AppendUvarint(dst, h.Pass)
	return AppendString(AppendString(dst, h.Version), h.Address)
}

// DecodeHello is the inverse of AppendHello. Trailing fields of later releases are ignored.
func DecodeHello(b []byte) (Hello, error) {
	r := NewReader(b)
	r.format("hello format", helloFormat)
	h := Hello{
		Min:         r.Uvarint("lowest level"),
		Max:         r.Uvarint("highest level"),
		Kind:        ConnKind(r.Byte("connection kind")),
		ClusterID:   r.Array16("cluster id"),
		Cluster:     r.String("cluster name", maxName),
		Disk:        r.Array16("disk id"),
		Incarnation: r.Incarnation("incarnation"),
		Pass:        r.Uvarint("pass"),
		Version:     r.String("release", maxName),
	}
	if !api.IsTooOld(h.Version) { // Such a node must be refused for its version, whatever fields it lacks.
		h.Address = r.String("address", maxAddress)
	}
	if r.Err() == nil && api.CheckNode(h.Incarnation.Node) != nil {
		r.Fail("incarnation", fmt.Sprintf("%q is no node id", h.Incarnation.Node))
	}
	return h, r.Err()
}

// Levels returns the feature levels that the sender supports.
func (h *Hello) Levels() api.Levels { return api.Levels{Min: h.Min, Max: h.Max} }

// Common returns the highest feature level that both sides support.
func Common(local, remote *Hello) (uint64, error) {
	v := min(local.Max, remote.Max)
	if v < max(local.Min, remote.Min) {
		return 0, &api.Error{
			Code: api.CodeForbidden,
			Message: fmt.Sprintf("the releases are too far apart: node %s runs %s and supports %s, node %s runs %s and supports %s",
				local.Incarnation.Node, local.Version, local.Levels(), remote.Incarnation.Node, remote.Version, remote.Levels()),
			Hint: "every release supports all earlier levels: replace the binary that does not with a released one",
		}
	}
	return v, nil
}

// AppendIncarnation appends i as Reader.Incarnation reads it.
func AppendIncarnation(dst []byte, i api.Incarnation) []byte {
	dst = AppendString(dst, i.Node)
	dst = AppendUvarint(dst, i.Start)
	return AppendUvarint(dst, uint64(i.Suffix))
}

// Incarnation is the inverse of AppendIncarnation.
func (r *Reader) Incarnation(field string) api.Incarnation {
	i := api.Incarnation{Node: r.String(field, api.MaxNode), Start: r.Uvarint(field)}
	suffix := r.Uvarint(field)
	if suffix > 1<<32-1 {
		r.Fail(field, "its suffix has more than 32 bits")
		return api.Incarnation{}
	}
	i.Suffix = uint32(suffix)
	return i
}
