package node

import (
	"tidal/node/api"
	"tidal/node/internal/disk/space"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/rafthost"
)

// replicaDisk shows this node's storage to the balancer.
type replicaDisk struct {
	space    *space.Monitor
	db       *store.DB
	receiver *rafthost.Receiver
}

// Room implements scale.Disk.
func (d replicaDisk) Room() int64 { return d.space.Room() }

// Size implements scale.Disk. The log does not count: it does not move with a replica.
func (d replicaDisk) Size(id api.TableID) (int64, error) {
	bytes, err := d.db.DiskUsage(store.GroupKey(uint64(id), store.SubState), store.GroupKey(uint64(id), store.SubBeyond))
	return int64(bytes), err
}

// Receiving implements scale.Disk.
func (d replicaDisk) Receiving(id api.TableID) (float64, bool) {
	return d.receiver.Progress(uint64(id))
}
