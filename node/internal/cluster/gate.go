package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/defects"
)

// Gate admits or refuses the nodes that connect or ask to join.
type Gate struct {
	*shared

	lease    *Lease
	metadata *Metadata
	roster   *Roster

	refusals refusals
}

// Hello returns this node's handshake message.
func (gt *Gate) Hello(kind wire.ConnKind) wire.Hello {
	h := wire.Hello{
		Kind: kind, Cluster: gt.o.Name, Disk: gt.o.Identity.Disk, Incarnation: gt.o.Identity.Incarnation,
		Pass: gt.o.Identity.Pass, Version: gt.o.Version, Min: gt.o.Levels.Min, Max: gt.o.Levels.Max,
		Address: gt.advertised(),
	}
	if f := gt.boot.Formation(); f != nil {
		h.ClusterID = f.ClusterID
	}
	return h
}

// Admit returns an error if a remote is too old, or its hello conflicts with the known membership.
func (gt *Gate) Admit(remote wire.Hello) error {
	own := gt.o.Identity
	node := remote.Incarnation.Node
	if err := api.CheckNodeRelease(node, remote.Version); err != nil {
		tooOld := api.AsError(err)
		return &api.Error{Code: api.CodeForbidden, Message: tooOld.Message, Hint: tooOld.Hint}
	}

	f := gt.boot.Formation()
	switch {
	case remote.Cluster != gt.o.Name:
		return apierr.Forbidden("node %s is of cluster %q, node %s of cluster %q", node, remote.Cluster, gt.o.Node, gt.o.Name)
	case node == gt.o.Node && remote.Incarnation != own.Incarnation:
		return apierr.Forbidden("node id %s is taken: %s runs here, %s called", node, own.Incarnation, remote.Incarnation)
	case node == gt.o.Node:
		return nil // the node dials its own address to prove it
	}
	if err := gt.checkDiskAge(remote); err != nil && !defects.On(gt.o.AdmitOlder) {
		return err
	}
	if f != nil && (remote.ClusterID.IsZero() || remote.ClusterID == f.ClusterID) {
		if err := gt.checkFeatureLevel(&remote); err != nil {
			return err
		}
	}
	switch {
	case f == nil || remote.ClusterID.IsZero():
		if !remote.ClusterID.IsZero() {
			gt.boot.NoteCaller(&remote)
		}
		if remote.Kind == wire.ConnRaft {
			return apierr.Forbidden("node %s or node %s does not belong to a cluster yet", gt.o.Node, node)
		}
		return nil // calls to form or join a cluster
	case remote.ClusterID != f.ClusterID:
		return gt.refuseOtherCluster(&remote, f)
	}
	m, known := gt.roster.member(node)
	switch {
	case len(gt.View().Members) == 0:
		return nil // this node has not read the members yet
	case gt.View().Dead(remote.Disk):
		return gt.deadDisk(&remote)
	case gt.metadata.mayBeStale() && (!known || m.Disk != remote.Disk):
		return nil // this node may have missed a change
	case !known:
		return apierr.Forbidden("node %s is not a member of cluster %q", node, gt.o.Name)
	case m.Disk != remote.Disk:
		// This node may be an entry behind, so the remote is refused but not fenced.
		return apierr.Forbidden("node %s is known here with disk %s, but presents disk %s: its data was replaced", node, m.Disk, remote.Disk)
	}
	return nil
}

// checkDiskAge refuses a disk that is behind its recorded progress: a restored backup, or an outdated copy.
func (gt *Gate) checkDiskAge(remote wire.Hello) error {
	highestKnown := gt.roster.diskProgress(remote.Incarnation.Node, remote.Disk)
	if err := checkDiskAgainstRecord(remote, highestKnown); err != nil {
		return err
	}

	// The metadata names an incarnation as soon as its leader has admitted it. That leader may have missed the last
	// acknowledgements of the run before, so this node's own record still counts.
	return checkDiskAgainstRecord(remote, gt.roster.progress.Disk(remote.Disk))
}

// checkDiskAgainstRecord compares the start counter and pass from the beginning of the remote's run, because progress
// made during that run proves nothing.
func checkDiskAgainstRecord(remote wire.Hello, was wire.Sighting) error {
	now := remote.Incarnation
	last := was.Incarnation
	if last.IsZero() || now == last {
		return nil
	}
	switch {
	case was.Pass == lostWritesPass:
		return &api.Error{
			Code: api.CodeWrongDisk, Hint: api.LostWritesHint,
			Message: fmt.Sprintf("disk %s was found to hold acknowledged writes that the cluster has lost, when it ran as %s", remote.Disk, last),
		}
	case now.Start > last.Start && remote.Pass >= was.Pass:
		return nil
	case now.Start == last.Start:
		return wrongDisk(now.Node, "disk %s ran as %s, and comes as %s with the same start number: it is a copy of that one, or an older state of it",
			remote.Disk, last, now)
	}
	until := "runs as node " + now.Node + " now"
	if time.Since(was.At) > contactWindow {
		until = "ran as node " + now.Node
		if !was.At.IsZero() {
			until += " until " + was.At.UTC().Format(time.RFC3339)
		}
	}
	return wrongDisk(now.Node, "disk %s is older than the one that %s: that had start %d and pass %d, this comes with start %d and pass %d",
		remote.Disk, until, last.Start, was.Pass, now.Start, remote.Pass)
}

// wrongDisk returns the error for a member whose disk must stay out of the cluster. A node that
// receives it from any member fences itself.
func wrongDisk(node, format string, args ...any) *api.Error {
	return &api.Error{
		Code: api.CodeWrongDisk, Message: fmt.Sprintf(format, args...),
		Hint: "if there is a newer state of its data, start node " + node + " on that; if not, " + api.KeepDiskHint(node),
	}
}

// deadDisk is the refusal of a node that was removed, or whose disk was replaced.
func (gt *Gate) deadDisk(remote *wire.Hello) *api.Error {
	node := remote.Incarnation.Node
	if gt.View().Removed(node) {
		return &api.Error{Code: api.CodeWrongDisk, Message: "node " + node + " was removed from cluster " + gt.o.Name, Hint: rejoinHint}
	}
	return &api.Error{
		Code: api.CodeWrongDisk, Message: fmt.Sprintf("disk %s of node %s was replaced, and can never be used again", remote.Disk, node),
		Hint: "stop this process; node " + node + " must run on the replacement disk",
	}
}

// checkFeatureLevel returns an error if a remote does not support the cluster's feature level. The level only
// rises, so a remote that is too old is always refused. A remote that seems too new is admitted
// while this node's metadata may be stale.
func (gt *Gate) checkFeatureLevel(remote *wire.Hello) error {
	level := gt.View().Level
	speaks := remote.Levels()
	if level == 0 || speaks.Speaks(level) || (speaks.Min > level && gt.metadata.mayBeStale()) {
		return nil
	}
	return meta.LevelError(remote.Incarnation.Node, remote.Version, speaks, level)
}

// answerJoin admits a node with an empty disk. The transport has already checked the node id against
// its certificate.
func (gt *Gate) answerJoin(ctx context.Context, from wire.Hello, payload []byte) ([]byte, error) {
	f := gt.boot.Formation()
	if f == nil {
		return nil, apierr.NotReady("node %s does not belong to a cluster itself yet", gt.o.Node)
	}
	j, err := wire.DecodeJoinRequest(payload)
	if err != nil {
		return nil, err
	}
	cmd := &wire.MetaCommand{
		Kind: wire.MetaAdmitNode, ID: newID(), Known: j.Known,
		Joiner: wire.Founder{Node: from.Incarnation.Node, Disk: from.Disk, Address: j.Address, Zone: j.Zone},
	}
	a, err := gt.metadata.propose(ctx, cmd)
	if err != nil {
		if e, ok := errors.AsType[*api.Error](err); ok && e.Outcome() == api.OutcomeDone && !gt.holdsLease(from) {
			gt.Refused(from, e)
		}
		return nil, err
	}
	gt.o.Log.InfoContext(ctx, "node admitted", "peer", from.Incarnation.Node, "disk", from.Disk.String(), "new", a.Changed)
	return wire.AppendAdmission(nil, &wire.Admission{Formation: *f, Replica: a.Replica}), nil
}

// holdsLease reports whether this incarnation and disk already have a lease. A refused join request is
// then only a late duplicate.
func (gt *Gate) holdsLease(from wire.Hello) bool {
	l, held := gt.View().Lease(from.Incarnation.Node)
	return held && l.Incarnation == from.Incarnation && l.Disk == from.Disk
}
