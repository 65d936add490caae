package chooser

import (
	"tidal/node/api"
)

// Identity is the cluster that a client talks to. A client that switches to a recovered or restored
// cluster gets a new Identity, so a call can compare pointers to see whether the cluster has
// changed meanwhile.
type Identity struct {
	ID     api.ClusterID
	Header []string // the value of api.HeaderCluster
}

// Cluster returns the client's cluster, or nil while that is unknown.
func (ch *Chooser) Cluster() *Identity { return ch.cluster.Load() }

// adoption says what happens to a cluster id that the client has already.
type adoption int

const (
	// keepKnown sets the id only if the client has none yet. It is used for ordinary answers.
	keepKnown adoption = iota
	// replaceKnown overwrites the id. It is used for an id that has passed the checks of Choose or
	// of mayFollowLocked.
	replaceKnown
)

// adopt sets the id of the client's cluster. No other code changes that id. A zero id is ignored.
func (ch *Chooser) adopt(id api.ClusterID, policy adoption) {
	known := ch.cluster.Load()
	if id.IsZero() || (known != nil && known.ID == id) {
		return
	}
	adopted := &Identity{ID: id, Header: []string{id.String()}}
	switch policy {
	case keepKnown:
		ch.cluster.CompareAndSwap(nil, adopted)
	case replaceKnown:
		ch.cluster.Store(adopted)
	}
}
