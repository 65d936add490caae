package chooser

import (
	"cmp"
	"time"

	"tidal/node/api"
)

// Hints are cached facts about a cluster, which speed up the next client.
type Hints struct {
	Cluster api.ClusterID
	Members []string             // advertised addresses
	Silent  map[string]time.Time // unresponsive endpoints, with the time of the failure
	Former  []FormerCluster      // the oldest first
}

// HintStore keeps Hints between clients. Hints may be lost, so it reports no errors.
type HintStore interface {
	Load() Hints
	Save(h Hints)
}

// FormerCluster is a cluster that the endpoints used to belong to. It may merely have been down
// when another cluster appeared at the endpoints, so Choose keeps probing its members for 30 days.
type FormerCluster struct {
	Cluster api.ClusterID
	Members []string
	Left    time.Time // time at which the change was seen
}

// currentHints returns the hints in old that are still valid. If expected is not zero, it becomes
// the cluster id, and the hints about other clusters are dropped.
func currentHints(old Hints, expected api.ClusterID) Hints {
	h := Hints{Cluster: cmp.Or(expected, old.Cluster), Silent: map[string]time.Time{}}
	if h.Cluster == old.Cluster {
		h.Members = old.Members
	}
	for e, at := range old.Silent {
		if time.Since(at).Abs() < silentFor {
			h.Silent[e] = at
		}
	}
	for _, f := range old.Former {
		if expected.IsZero() && time.Since(f.Left) < formerFor {
			h.Former = append(h.Former, f)
		}
	}
	return h
}
