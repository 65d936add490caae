package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/disk/identity"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
)

// lostWritesPass is the pass that a node reports once it holds writes that the cluster has lost. No disk ever reaches
// it. The peers and the metadata store it like any other progress, so they remember the loss while the node is down,
// and admit no later start of that disk.
const lostWritesPass = 1 << 62

// maxNamedLosses bounds the tables that the report of a loss names. The rest is counted.
const maxNamedLosses = 8

// lostWrites is this node's knowledge that it holds acknowledged writes which its cluster has lost.
type lostWrites struct {
	mu     sync.Mutex
	groups []string   // the names of the diverged groups, as the report has them
	report *api.Error // nil without a loss
}

// add extends the report by some groups, and returns it.
func (l *lostWrites) add(node string, groups []string) *api.Error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.groups = append(l.groups, groups...)
	slices.Sort(l.groups)

	named := strings.Join(l.groups[:min(len(l.groups), maxNamedLosses)], " and ")
	if more := len(l.groups) - maxNamedLosses; more > 0 {
		named += fmt.Sprintf(" and %d more", more)
	}

	l.report = &api.Error{
		Code:    api.CodeWrongDisk,
		Message: fmt.Sprintf("the cluster has lost acknowledged writes to %s, and node %s may hold the last copy", named, node),
		Hint:    api.LostWritesHint,
	}
	return l.report
}

// LostWrites returns the report of the acknowledged writes that this node holds and its cluster has lost, or nil.
func (sh *shared) LostWrites() *api.Error {
	sh.lost.mu.Lock()
	defer sh.lost.mu.Unlock()
	return sh.lost.report
}

// reportedPass returns the progress of this node's disk, for the records of the cluster.
func (sh *shared) reportedPass() uint64 {
	if sh.LostWrites() != nil {
		return lostWritesPass
	}
	return sh.o.Host.Synced()
}

// writeFence keeps the node from starting on this disk again. The report of a loss takes precedence, because any
// other advice could destroy the last copy.
func (sh *shared) writeFence(why *api.Error) error {
	return identity.WriteFence(sh.o.DB, cmp.Or(sh.LostWrites(), why))
}

// Diverged implements rafthost.Options.Diverged. The host keeps the diverged replicas untouched only for this run, so
// the disk gets a fence. Until the node stops, it goes on in its other groups, whose quorums may need it.
func (gt *Gate) Diverged(found []rafthost.Divergence) error {
	var names []string
	for _, d := range found {
		names = append(names, gt.groupName(api.TableID(d.Group)))
	}
	report := gt.lost.add(gt.o.Node, names)

	gt.o.Log.Error("this node holds acknowledged writes that the cluster has lost", "peer", found[0].Leader, "reason", report.Message, "hint", report.Hint)
	if err := identity.WriteFence(gt.o.DB, report); err != nil {
		return fmt.Errorf("record that %s: %w", report.Message, err)
	}

	own := gt.o.Identity.Incarnation
	gt.o.Events(api.Event{Kind: api.EventNodeRefused, Member: gt.o.Node, Incarnation: &own, From: found[0].Leader, Why: report.Message})
	gt.o.Net.Nudge()

	// With the metadata of another history, the node would apply the wrong grants, and could take one table for another.
	isMetadata := func(d rafthost.Divergence) bool { return api.TableID(d.Group) == api.MetaGroup }
	if slices.ContainsFunc(found, isMetadata) {
		gt.lease.fenced.Store(report)
		gt.lease.setLease(leaseState{why: report.Message})
	}
	return nil
}

func (gt *Gate) groupName(id api.TableID) string {
	if id == api.MetaGroup {
		return "the metadata"
	}
	if t, exists := gt.View().Table(id); exists {
		return "table " + t.Name
	}
	return "table " + id.String()
}

// holdsLostWrites reports whether a member's disk is known to hold writes that the cluster has lost. After `tidal node
// replace` that is the former disk, until the node has a new one.
func (ro *Roster) holdsLostWrites(m *wire.Member) bool {
	switch {
	case m.Node == ro.o.Node:
		return ro.LostWrites() != nil
	case m.Disk.IsZero():
		return ro.progress.Node(m.Node).Pass == lostWritesPass
	}
	return ro.diskProgress(m.Node, m.Disk).Pass == lostWritesPass
}

// CheckKeepsLostWrites returns a conflict if the metadata knows that a node holds writes which the cluster has lost. A
// removal would end with the advice to delete them.
func CheckKeepsLostWrites(v *meta.View, node string) error {
	if seen, _ := v.Seen(node); seen.Pass != lostWritesPass {
		return nil
	}
	return &api.Error{
		Code:    api.CodeConflict,
		Message: "node " + node + " holds acknowledged writes that the cluster has lost",
		Hint:    api.LostWritesHint + "; the node can be removed after `tidal node replace " + node + "`",
	}
}
