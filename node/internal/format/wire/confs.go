package wire

import (
	"fmt"
	"time"

	"tidal/node/api"
)

// Conf is the configuration of a table's group as one replica has applied it.
type Conf struct {
	Table api.TableID
	Index uint64 // last entry that the replica has applied
	// Current means that the replica is the leader, confirmed by a quorum after the request arrived.
	Current  bool
	Voters   []uint64 // raft ids
	Outgoing []uint64 // old voters of a joint configuration
}

// AppendTableIDs appends a list of tables.
func AppendTableIDs(dst []byte, ids []api.TableID) []byte {
	dst = AppendUvarint(append(dst, recordVersion), uint64(len(ids)))
	for _, id := range ids {
		dst = AppendUvarint(dst, uint64(id))
	}
	return dst
}

// DecodeTableIDs is the inverse of AppendTableIDs.
func DecodeTableIDs(b []byte) ([]api.TableID, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return nil, fmt.Errorf("list of tables: %w", err)
	}
	ids := make([]api.TableID, r.Count("tables", 1))
	for i := range ids {
		ids[i] = api.TableID(r.Uvarint("table"))
	}
	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("list of tables: %w", err)
	}
	return ids, nil
}

// AppendConfs appends a list of configurations.
func AppendConfs(dst []byte, confs []Conf) []byte {
	dst = AppendUvarint(append(dst, recordVersion), uint64(len(confs)))
	for i := range confs {
		c := &confs[i]
		dst = AppendUvarint(AppendUvarint(dst, uint64(c.Table)), c.Index)
		dst = appendIDs(appendIDs(AppendBool(dst, c.Current), c.Voters), c.Outgoing)
	}
	return dst
}

// DecodeConfs is the inverse of AppendConfs.
func DecodeConfs(b []byte) ([]Conf, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return nil, fmt.Errorf("configurations: %w", err)
	}
	confs := make([]Conf, r.Count("configurations", 5))
	for i := range confs {
		confs[i] = Conf{
			Table: api.TableID(r.Uvarint("table")), Index: r.Uvarint("position"), Current: r.Bool("current"),
			Voters: r.ids("voter"), Outgoing: r.ids("outgoing voter"),
		}
	}
	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("configurations: %w", err)
	}
	return confs, nil
}

// MetaRead is the metadata leader's reply to a linearizable read.
type MetaRead struct {
	Index uint64 // read index: covers all committed changes
	// Epoch is the epoch of the running roll, or 0. Silent is the time since the leader last heard
	// from the roll's holder.
	Epoch  uint64
	Silent time.Duration // in milliseconds on the wire
}

// AppendMetaRead appends the sent form of m.
func AppendMetaRead(dst []byte, m MetaRead) []byte {
	return AppendUvarint(AppendUvarint(AppendUvarint(dst, m.Index), m.Epoch), uint64(max(m.Silent, 0).Milliseconds()))
}

// DecodeMetaRead is the inverse of AppendMetaRead.
func DecodeMetaRead(b []byte) (MetaRead, error) {
	r := NewReader(b)
	m := MetaRead{Index: r.Uvarint("position"), Epoch: r.Uvarint("epoch"), Silent: r.millis("silence")}
	return m, r.Done()
}
