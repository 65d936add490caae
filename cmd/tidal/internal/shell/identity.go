package shell

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/client"
)

// expectCluster sets the options with which a client recognizes the cluster of a context.
func (t Target) expectCluster(o *client.Options) error {
	if t.ClusterID != "" {
		if o.Cluster.UnmarshalText([]byte(t.ClusterID)) != nil || o.Cluster.IsZero() {
			return WithHint(WithCode(ExitConfig, fmt.Errorf("the context's cluster_id %q is not 32 hexadecimal digits", t.ClusterID)),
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

func changedHint(e *client.ChangedClusterError) string {
	if e.Member == "" {
		return "`tidal context show` prints the expected id; stop the nodes that founded another cluster, or correct the context"
	}
	return "stop the nodes of the wrong cluster. To use the former one, make " + e.Member +
		" an endpoint of the context in their place; to use the new one, run `tidal context reset`"
}

// RefuseEmptyStranger makes a backup fail if its context leads to a cluster without tables that may have taken the
// place of the real one. A schedule would count that backup as good, and in time delete the real ones.
func (a *App) RefuseEmptyStranger(backup cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := backup(c); err != nil {
			return err
		}
		path, _ := a.ContextsPath()
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			return nil //nolint:nilerr // there is no context, or its file is a pipe that has been read
		}
		t, err := a.Target(c)
		if err != nil || t.hints == nil || t.ClusterID != "" {
			return err
		}
		return t.checkNotEmpty(c.Context)
	}
}

// checkNotEmpty fails for a cluster without tables, unless the context has known it under its id all along.
func (t Target) checkNotEmpty(ctx context.Context) error {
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
		return WithHint(WithCode(ExitRefused, errors.New("the backup is empty, and context "+t.Name+" cannot tell whether this is the right cluster: "+t.hints.path+" cannot be written")),
			fmt.Sprintf("if it is, add cluster_id = %q to the context", s.ClusterID))
	}
	return WithHint(WithCode(ExitRefused, fmt.Errorf("the backup is empty, and the cluster id has changed from %s to %s", known.Former[len(known.Former)-1].Cluster, s.ClusterID)),
		"if this is the right cluster, run `tidal context reset "+t.Name+"`")
}
