package contexts

import (
	"context"
	"errors"
	"fmt"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
)

// expectCluster sets the options with which a client recognizes the cluster of a context.
func (t Target) expectCluster(o *client.Options) error {
	if t.ClusterID != "" {
		if o.Cluster.UnmarshalText([]byte(t.ClusterID)) != nil || o.Cluster.IsZero() {
			return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("the context's cluster_id %q is not 32 hexadecimal digits", t.ClusterID)),
				"`tidal status -o json` prints it as cluster_id")
		}
	}
	if t.notef != nil {
		o.Changed = func(from, to api.ClusterID) {
			t.notef("warning: the cluster id has changed from %s to %s, as it does in a recovery or a restore", from, to)
		}
	}
	if t.hints == nil {
		return nil
	}
	o.Hints = t.hints
	o.Changed = func(from, to api.ClusterID) {
		t.notef("warning: the cluster id of context %s has changed from %s to %s, and no known member answers with the former id.\n"+
			"That is expected after `tidal cluster recover`, and after you have created the cluster again for a restore. Otherwise these nodes have founded a new cluster, without the former one's tables.",
			t.Name, from, to)
	}
	return nil
}

// CheckNotEmpty fails for a context's cluster without tables, unless the context has known it under its id all along.
func (t Target) CheckNotEmpty(ctx context.Context) error {
	if t.hints == nil || t.ClusterID != "" {
		return nil
	}

	known := t.Remembered()
	if !known.Cluster.IsZero() && len(known.Former) == 0 {
		return nil
	}
	cl, err := t.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	s, err := cl.Status(ctx)
	if err != nil || len(s.Tables) > 0 || s.ClusterID.IsZero() {
		return nil // the backup is written, and nothing speaks against it
	}
	if len(known.Former) == 0 {
		return fault.WithHint(fault.WithCode(fault.Refused, errors.New("the backup is empty, and context "+t.Name+" cannot tell whether this is the right cluster: "+t.hints.path+" cannot be written")),
			fmt.Sprintf("if it is, add cluster_id = %q to the context", s.ClusterID))
	}
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the backup is empty, and the cluster id has changed from %s to %s", known.Former[len(known.Former)-1].Cluster, s.ClusterID)),
		"if this is the right cluster, run `tidal context reset "+t.Name+"`")
}
