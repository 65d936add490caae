package cluster

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/kit/sleep"
)

const rejoinHint = "disable its service first, then delete its data directory: founders that start empty can found a second cluster; " +
	"to add the node again, start it with an empty directory and cluster.join"

// Removed returns a channel that is closed once the cluster has retired this node and the data
// directory is marked. The node must then stop.
func (dr *Drain) Removed() <-chan struct{} { return dr.removed }

// followRemoval drains this node while it is leaving, and fences its disk once it is retired.
func (dr *Drain) followRemoval(ctx context.Context) error {
	for {
		change := dr.changed.Wait()
		m, _ := dr.View().Member(dr.o.Node)
		// A node that joins replays the log, which may hold the removal of an earlier node of its name.
		own := m.Disk == dr.o.Identity.Disk
		dr.claims.SetRemoving(own && m.Leaving)
		dr.Claim()
		if own && m.Retired {
			break
		}
		if !sleep.OrWake(ctx, time.Minute, change) {
			return nil
		}
	}
	why := &api.Error{
		Message: fmt.Sprintf("node %s was removed from cluster %s at %s", dr.o.Node, dr.o.Name, time.Now().UTC().Format(time.RFC3339)),
		Hint:    rejoinHint,
	}
	if err := dr.writeFence(why); err != nil {
		return fmt.Errorf("mark the data directory as removed: %w", err)
	}
	dr.o.Log.InfoContext(ctx, "this node is removed from the cluster and stops")
	close(dr.removed)
	return nil
}
