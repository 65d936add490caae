package etcd

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/kv"
)

func TestClusterIDDependsOnlyOnClusterAndTable(t *testing.T) {
	var cluster api.ClusterID
	o := Options{Rows: kv.New(kv.Options{}), Node: "a", Cluster: func() api.ClusterID { return cluster }}
	used := New(o)
	used.header(history.Header{}) // before the node has joined
	cluster = api.ClusterID{1}
	tables := map[uint64]api.TableID{}
	for _, table := range []api.TableID{0, 1, 1, 2, 1} {
		h := history.Header{Table: table}
		got, want := used.header(h).GetClusterId(), New(o).header(h).GetClusterId()
		if other, seen := tables[got]; got != want || (seen && other != table) {
			t.Errorf("table %s has the id %x, want %x; the tables so far have %v", table, got, want, tables)
		}
		tables[got] = table
	}
}
