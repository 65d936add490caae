package client

import (
	"context"
	"errors"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
	"tidal/node/kit/fault"
)

// MixedClustersError reports that the endpoints of a client belong to two clusters.
type MixedClustersError struct {
	Endpoints [2]string
	Clusters  [2]api.ClusterID
}

// Error names both endpoints with their clusters.
func (e *MixedClustersError) Error() string { return (*chooser.MixedClustersError)(e).Error() }

// ExitCode is the status with which the command tidal exits after this error.
func (*MixedClustersError) ExitCode() fault.Code { return fault.Config }

// ChangedClusterError reports that an endpoint answers for another cluster than the client expects.
type ChangedClusterError struct {
	Endpoint string
	Got      api.ClusterID
	Want     api.ClusterID
	// Member is an address at which the expected cluster still answers. It is empty if the client
	// has not found such an address.
	Member string
}

// Error names the endpoint and both ids.
func (e *ChangedClusterError) Error() string { return (*chooser.ChangedClusterError)(e).Error() }

// ExitCode is the status with which the command tidal exits after this error.
func (*ChangedClusterError) ExitCode() fault.Code { return fault.Refused }

// Choose probes the endpoints and orders them, ready nodes first. Calls run it automatically. It
// has an effect only if Options.Choose or Options.Follow is set, or if the endpoints come from the
// folder in Options.Credentials. Once a node has responded to Choose, further runs do nothing. Its
// error is a *MixedClustersError, a *ChangedClusterError or the error of ctx.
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
