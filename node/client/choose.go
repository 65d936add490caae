package client

import (
	"context"
	"errors"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
)

// MixedClustersError reports that the endpoints of a client belong to two clusters.
type MixedClustersError struct {
	Endpoints [2]string
	Clusters  [2]api.ClusterID
}

// Error names both endpoints with their clusters.
func (e *MixedClustersError) Error() string { return (*chooser.MixedClustersError)(e).Error() }

// ChangedClusterError reports that an endpoint answers for another cluster than the client expects.
type ChangedClusterError struct {
	Endpoint string
	Got      api.ClusterID
	Want     api.ClusterID
	// Member is an address at which the expected cluster still answers. It is empty if the error
	// does not rest on such an answer.
	Member string
}

// Error names the endpoint and both ids.
func (e *ChangedClusterError) Error() string { return (*chooser.ChangedClusterError)(e).Error() }

// Choose probes the endpoints and orders them, ready nodes first. Calls run it automatically. It
// does nothing without Options.Choose, Options.Follow or the endpoints of Options.Credentials, or
// after a run in which a node responded. It returns a *MixedClustersError, a *ChangedClusterError
// or the error of ctx.
func (c *Client) Choose(ctx context.Context) error {
	c.firstLookups.Do(func() { c.lookUpAhead(ctx) })
	err := c.nodes.Choose(ctx)
	if mixed, ok := errors.AsType[*chooser.MixedClustersError](err); ok {
		return (*MixedClustersError)(mixed)
	}
	if changed, ok := errors.AsType[*chooser.ChangedClusterError](err); ok {
		return (*ChangedClusterError)(changed)
	}
	return err
}

// outlook is chooser.Chooser.Outlook with the error type of this package.
func (c *Client) outlook() (undecided bool, refusal *ChangedClusterError) {
	undecided, successor := c.nodes.Outlook()
	return undecided, (*ChangedClusterError)(successor)
}

func newChooser(c *Client, fromFolder bool) *chooser.Chooser {
	o := chooser.Options{
		Endpoints:  c.endpoints,
		Probe:      c.probeForChooser,
		Once:       c.o.Once,
		Choose:     c.o.Choose,
		Follow:     c.o.Follow,
		Cluster:    c.o.Cluster,
		Changed:    c.o.Changed,
		FromFolder: fromFolder,
	}
	o.HasSeveralNodes = c.o.Dial == nil && isName(c.endpoints[0])
	if c.o.Hints != nil {
		o.Hints = chooserHints{c.o.Hints}
	}
	if c.renewer != nil {
		o.StoredEndpoints = c.renewer.holder.Endpoints
		o.MembersChanged = c.renewer.wake
	}
	return chooser.New(o)
}
