package node

import (
	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/front/etcd"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
)

func (n *node) newEtcd(rows *kv.Service, state server.State) *etcd.Service {
	return etcd.New(etcd.Options{
		Node:      n.o.Config.Node.ID,
		Rows:      rows,
		Progress:  n.o.Config.Etcd.Progress(),
		Cluster:   n.cluster.ID,
		Table:     n.etcdTable,
		Log:       n.log,
		Members:   func() []api.Member { return n.cluster.Head().Members },
		Ready:     func() bool { return state.Health(server.CheckReady).Status == "ok" },
		Used:      n.overview.Used,
		DiskUsage: func(id api.TableID) (uint64, error) { return n.db.DiskUsage(store.GroupRange(uint64(id))) },
	})
}

func (n *node) etcdTable(name string) (etcd.Table, bool) {
	info, exists := n.cluster.View().TableNamed(name)
	route, routed := n.cluster.Peers.Find(name)
	if !exists || !routed {
		return etcd.Table{}, false
	}
	t := etcd.Table{
		ID:        route.Table,
		Owner:     route.Owner,
		Term:      route.Term,
		Index:     route.Born.Index,
		SizeLimit: int64(n.cluster.View().LimitsOf(info).Size),
	}
	for _, r := range info.Replicas {
		if n.cluster.Peers.DiskFull(r.Node) {
			t.Full = append(t.Full, r.Node)
		}
	}
	return t, true
}
