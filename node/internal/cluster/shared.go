package cluster

import (
	"sync/atomic"

	"tidal/node/api"
	"tidal/node/internal/cluster/bootstrap"
	"tidal/node/internal/placement/directory"
	"tidal/node/internal/state/meta"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/defects"
)

// shared is the state that every part of a Cluster reads.
type shared struct {
	o         Options
	boot      *bootstrap.Bootstrap
	directory *directory.Directory
	view      atomic.Pointer[meta.View] // written by Metadata
	draining  atomic.Bool               // written by Drain
	lost      lostWrites                // written by Gate
	changed   notify.Signal
}

// Changed returns a channel that is closed at the next change of tables, leases
// or ownership.
func (sh *shared) Changed() <-chan struct{} { return sh.changed.Wait() }

// View returns the current local view of the metadata.
func (sh *shared) View() *meta.View { return sh.view.Load() }

// ID returns the cluster's id, zero before the node belongs to one.
func (sh *shared) ID() api.ClusterID {
	if f := sh.boot.Formation(); f != nil {
		return f.ClusterID
	}
	return api.ClusterID{}
}

// Formed reports whether the node belongs to a cluster.
func (sh *shared) Formed() bool { return sh.boot.Formation() != nil }

// Draining reports whether this node must hand over its tables.
func (sh *shared) Draining() bool { return sh.draining.Load() }

// Bootstrap returns the part that founds or joins the cluster.
func (sh *shared) Bootstrap() *bootstrap.Bootstrap { return sh.boot }

// Directory returns the owners of the tables, as known here.
func (sh *shared) Directory() *directory.Directory { return sh.directory }

// advertised returns this node's own address.
func (sh *shared) advertised() string {
	if defects.On(sh.o.AdvertiseMember) {
		return sh.o.Members[sh.o.Node]
	}
	return sh.o.Advertise
}
