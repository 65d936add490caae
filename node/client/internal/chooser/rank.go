package chooser

import (
	"errors"
	"time"

	"tidal/node/api"
)

// These ranks order addresses by their answers to a probe, from the worst to the best.
const (
	rankSilent  = iota // no answer yet
	rankFailed         // no connection
	rankRefused        // an error of the API
	rankCutOff         // the node is not ready, and cannot forward requests either
	rankUnready
	rankReady
)

// Probe is the answer of one address to a request for its node's state.
type Probe struct {
	Address string
	Began   time.Time
	Took    time.Duration
	Status  api.LocalStatus
	Err     error
}

func (p *Probe) rank() int {
	_, refused := errors.AsType[*api.Error](p.Err)
	switch {
	case refused:
		return rankRefused
	case p.Err != nil:
		return rankFailed
	case p.Status.Ready:
		return rankReady
	case p.Status.Apart() || p.Status.ClusterID.IsZero():
		return rankCutOff
	}
	return rankUnready
}

// IsReady reports whether a probe has found a ready node of the client's cluster.
func (ch *Chooser) IsReady(p *Probe) bool { return ch.rankInCluster(p) == rankReady }

// IsBetter reports whether the first probe has found a better node for the client than the second.
func (ch *Chooser) IsBetter(p, than *Probe) bool { return ch.rankInCluster(p) > ch.rankInCluster(than) }

// rankInCluster returns the rank of p, except that a node of another cluster ranks below every node
// that answers for the client's cluster.
func (ch *Chooser) rankInCluster(p *Probe) int {
	if own := ch.Cluster(); own != nil && p.Err == nil && p.Status.ClusterID != own.ID {
		return rankRefused
	}
	return p.rank()
}
