package viewtest

import (
	"time"

	"tidal/roll/clusterview"
)

// Healthy returns a healthy cluster of three nodes with a table on all of them.
func Healthy() *clusterview.View {
	v := &clusterview.View{At: time.Unix(1000, 0), Cluster: "prod", ClusterID: "c1", MetaLeader: "a"}
	for _, id := range []string{"a", "b", "c"} {
		v.Nodes = append(v.Nodes, clusterview.Node{
			ID: id, Address: "https://" + id, Disk: "d" + id, Incarnation: id + ".1.00000001", Version: "1.0", MetaVoter: true,
		})
	}
	v.Tables = []clusterview.Table{Table("t", "a", "a", "b", "c")}
	v.Nodes[0].Owned = 1
	return v
}

// Table returns a table whose replicas are level.
func Table(name, owner string, nodes ...string) clusterview.Table {
	t := clusterview.Table{Name: name, Owner: owner, Place: owner}
	for _, n := range nodes {
		t.Replicas = append(t.Replicas, clusterview.Replica{Node: n, Level: true})
	}
	return t
}

// Generic returns Healthy as a generic cluster.
func Generic() *clusterview.View {
	v := Healthy()
	v.Kind, v.Quorum, v.Tables = clusterview.KindGeneric, 2, nil
	return v
}
