package identity

import (
	"fmt"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
)

// identityVersion is the first byte of the stored identity.
const identityVersion = 1

// Identity identifies this node's disk and its current incarnation.
type Identity struct {
	Disk        api.DiskID
	Incarnation api.Incarnation
	Formation   *wire.Formation // of the cluster it belongs to; nil: none yet
	Replica     uint64          // raft id in the meta group of a node that was admitted later; else 0
	Pass        uint64          // number of the last synced batch that the disk had before this run
}

func (id *Identity) encode() []byte {
	b := wire.AppendString([]byte{identityVersion}, id.Incarnation.Node)
	b = append(b, id.Disk[:]...)
	return wire.AppendUvarint(b, id.Incarnation.Start)
}

func (id *Identity) decode(v []byte) error {
	r := wire.NewReader(v)
	if version := r.Byte("version of the identity"); r.Err() == nil && version != identityVersion {
		return fmt.Errorf("the identity on disk is of version %d, this binary reads version %d", version, identityVersion)
	}
	id.Incarnation.Node = r.String("node id", api.MaxNode)
	id.Disk = r.Array16("disk id")
	id.Incarnation.Start = r.Uvarint("start counter")
	if err := r.Done(); err != nil {
		return fmt.Errorf("the identity on disk: %w", err)
	}
	return nil
}

// Read returns the identity of the previous run, or the zero value for a new database.
func Read(db *store.DB) (Identity, error) {
	var id Identity
	v, found, err := db.Get(store.NodeKey(store.NodeIdentity))
	if err == nil && found {
		err = id.decode(v)
	}
	if err != nil || !found {
		return Identity{}, err
	}
	if id.Pass, err = db.LastPass(); err != nil {
		return Identity{}, err
	}
	v, found, err = db.Get(store.NodeKey(store.NodeFormation))
	if err != nil || !found {
		return id, err
	}
	f, err := wire.DecodeFormation(v)
	if err != nil {
		return Identity{}, fmt.Errorf("the member list on disk: %w", err)
	}
	id.Formation = &f
	id.Replica, err = loadAdmission(db)
	return id, err
}

// Load reads the identity and durably increments the start counter, so that no two runs of a disk
// share a number. A new database gets the id newDisk. suffix distinguishes copies of a disk. A disk
// that is fenced, or belongs to another node or cluster, is refused unchanged.
func Load(db *store.DB, cluster, node string, newDisk api.DiskID, suffix uint32) (Identity, error) {
	id, err := Read(db)
	if err != nil {
		return Identity{}, err
	}
	was := id.Incarnation.Node
	switch f := id.Formation; {
	case was != "" && was != node:
		return Identity{}, fmt.Errorf("the data directory belongs to node %q, and the configuration says %q: set node.id or node.data right", was, node)
	case f != nil && f.Cluster != cluster:
		return Identity{}, fmt.Errorf("the data directory belongs to cluster %q (id %s), and the configuration says %q: set cluster.name or node.data right",
			f.Cluster, f.ClusterID, cluster)
	case was == "":
		id.Disk = newDisk
	}
	if err := readFence(db); err != nil {
		return Identity{}, err
	}
	id.Incarnation = api.Incarnation{Node: node, Start: id.Incarnation.Start + 1, Suffix: suffix}
	b := db.NewBatch()
	b.Set(store.NodeKey(store.NodeIdentity), id.encode())
	b.SetPass(id.Pass + 1)
	return id, b.Commit(true)
}

// fenceVersion is the first byte of the stored fence.
const fenceVersion = 1

// maxFence limits the bytes of a fence's message and of its hint.
const maxFence = 4 << 10

// WriteFence permanently marks a disk as excluded from its cluster. Without the mark, its counters
// would grow with each start until peers could not detect that it is outdated.
func WriteFence(db *store.DB, why *api.Error) error {
	b := db.NewBatch()
	v := wire.AppendString([]byte{fenceVersion}, truncate(why.Message))
	b.Set(store.NodeKey(store.NodeFence), wire.AppendString(v, truncate(why.Hint)))
	return b.Commit(true)
}

func truncate(s string) string { return s[:min(len(s), maxFence)] }

// readFence returns the stored fence as an *api.Error, or nil if the disk is not fenced.
func readFence(db *store.DB) error {
	v, found, err := db.Get(store.NodeKey(store.NodeFence))
	if err != nil || !found {
		return err
	}
	r := wire.NewReader(v)
	if f := r.Byte("version of the fence"); r.Err() == nil && f != fenceVersion {
		return fmt.Errorf("the fence on disk is of version %d, this binary reads version %d", f, fenceVersion)
	}
	why := &api.Error{Code: api.CodeWrongDisk, Message: r.String("reason", maxFence), Hint: r.String("hint", maxFence)}
	if err := r.Done(); err != nil {
		return fmt.Errorf("the fence on disk: %w", err)
	}
	return why
}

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
