package client

import (
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
)

// Hints are cached facts about a cluster, which speed up the next client.
type Hints struct {
	Cluster api.ClusterID        `json:"cluster_id"`
	Members []string             `json:"members,omitempty"` // advertised addresses
	Silent  map[string]time.Time `json:"silent,omitempty"`  // unresponsive endpoints, with the time of the failure
	Former  []FormerCluster      `json:"former,omitempty"`  // the oldest first
}

// HintStore keeps Hints between clients. Hints may be lost, so it reports no errors.
type HintStore interface {
	Load() Hints
	Save(h Hints)
}

// FormerCluster is a cluster that the endpoints used to belong to. It may merely have been down
// when another cluster appeared at the endpoints, so Choose keeps probing its members for 30 days.
type FormerCluster struct {
	Cluster api.ClusterID `json:"cluster_id"`
	Members []string      `json:"members,omitempty"`
	Left    time.Time     `json:"left"` // time at which the change was seen
}

// chooserHints adapts a HintStore to the types of package chooser. Hints and FormerCluster
// duplicate the chooser's types, because an alias would hide their fields from the documentation
// and from the compatibility check.
type chooserHints struct{ store HintStore }

func (c chooserHints) Load() chooser.Hints {
	stored := c.store.Load()
	h := chooser.Hints{Cluster: stored.Cluster, Members: stored.Members, Silent: stored.Silent}
	for _, former := range stored.Former {
		h.Former = append(h.Former, chooser.FormerCluster(former))
	}
	return h
}

func (c chooserHints) Save(h chooser.Hints) {
	stored := Hints{Cluster: h.Cluster, Members: h.Members, Silent: h.Silent}
	for _, former := range h.Former {
		stored.Former = append(stored.Former, FormerCluster(former))
	}
	c.store.Save(stored)
}
