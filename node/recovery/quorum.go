package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/client"
)

// concurrentProbes bounds the reads that ConfirmRedundant has in flight.
const concurrentProbes = 16

// memberTimeout bounds the request for one member's status.
const memberTimeout = 2 * time.Second

var errHoldsLostWrites = errors.New("it holds acknowledged writes that the cluster has lost")

// ConfirmRedundant returns nil if the cluster does not need the replaced disk of a node: the disk is not known to hold
// lost writes, and the metadata and every table of the node answer a linearizable read, which takes a quorum.
// The replacement alone does not prove this, because it counts disks that are merely not
// known to be lost.
func ConfirmRedundant(ctx context.Context, cl *client.Client, replaced string) error {
	status, err := cl.FreshStatus(ctx)
	if err != nil {
		return fmt.Errorf("no quorum confirms the metadata: %w", err)
	}
	if holdsLostWrites(ctx, cl, &status, replaced) {
		return errHoldsLostWrites
	}

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(concurrentProbes)
	for _, t := range status.Tables {
		if !slices.ContainsFunc(t.Replicas, func(r api.Replica) bool { return r.Node == replaced }) {
			continue
		}
		g.Go(func() error {
			if _, err := cl.Page(ctx, t.Name, client.ScanOptions{Limit: 1}); err != nil {
				return fmt.Errorf("no quorum confirms table %s: %w", t.Name, err)
			}
			return nil
		})
	}
	return g.Wait()
}

// holdsLostWrites reports whether any member knows that a node's disk holds writes which the cluster has lost. The
// metadata forgets a replaced disk, so only the members that have heard the report themselves still know of it.
func holdsLostWrites(ctx context.Context, cl *client.Client, status *api.Status, node string) bool {
	isHolder := func(m api.Member) bool { return m.Node == node && m.HoldsLostWrites }
	if slices.ContainsFunc(status.Members, isHolder) {
		return true
	}

	for _, m := range status.Members {
		if !m.Live || m.Node == status.Node {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, memberTimeout)
		other, err := cl.StatusOf(asking, m.Address)
		cancel()
		if err == nil && slices.ContainsFunc(other.Members, isHolder) {
			return true
		}
	}
	return false
}
