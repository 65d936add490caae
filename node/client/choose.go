package client

import (
	"context"

	"tidal/node/client/internal/chooser"
)

// MixedClustersError reports that the endpoints of a client belong to two clusters. Its fields
// Endpoints and Clusters name one endpoint of each, and their cluster ids.
type MixedClustersError = chooser.MixedClustersError

// ChangedClusterError reports that its Endpoint answers for the cluster Got, while the client
// expects Want. Member, unless it is empty, is an address that still answers for Want.
type ChangedClusterError = chooser.ChangedClusterError

// Hints are cached facts about a cluster, which speed up the next client. They can be stored as JSON.
type Hints = chooser.Hints

// HintStore keeps Hints between clients, with the methods Load() Hints and Save(Hints). Hints may
// be lost, so it reports no errors.
type HintStore = chooser.HintStore

// FormerCluster is a cluster that the endpoints belonged to. It may only have been down when they
// changed, so Choose keeps asking its members for 30 days.
type FormerCluster = chooser.FormerCluster

// Choose probes the endpoints and orders them, ready nodes first. Calls run it automatically. It
// does nothing without Options.Choose, Options.Follow or the endpoints of Options.Credentials, or
// after a run in which a node responded. It returns a *MixedClustersError, a *ChangedClusterError
// or the error of ctx.
func (c *Client) Choose(ctx context.Context) error {
	c.firstLookups.Do(func() { c.lookUpAhead(ctx) })
	return c.nodes.Choose(ctx)
}

func newChooser(c *Client, fromFolder bool) *chooser.Chooser {
	o := chooser.Options{
		Endpoints:  c.endpoints,
		Probe:      c.probeForChooser,
		Once:       c.o.Once,
		Choose:     c.o.Choose,
		Follow:     c.o.Follow,
		Hints:      c.o.Hints,
		Cluster:    c.o.Cluster,
		Changed:    c.o.Changed,
		FromFolder: fromFolder,
	}
	o.HasSeveralNodes = c.o.Dial == nil && isName(c.endpoints[0])
	if c.renewer != nil {
		o.StoredEndpoints = c.renewer.holder.Endpoints
		o.MembersChanged = c.renewer.wake
	}
	return chooser.New(o)
}
