package sim

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/state/table"
)

// staging is the folder for incoming snapshots.
const staging = "staging"

// Ship implements rafthost.Shipper. It exports the node's state after a random delay.
func (n *node) Ship(s rafthost.Shipment) {
	if n.disk.image() != nil {
		return // the node is past its crash point
	}
	incarnation := n.incarnation
	n.w.after(n.w.between(0, 20*time.Millisecond), func() { n.export(incarnation, s) })
}

// export sends a snapshot. It reports exactly one result to raft: the receiver's, or a timeout.
func (n *node) export(incarnation int, s rafthost.Shipment) {
	if !n.alive(incarnation) {
		return
	}
	ended := false
	end := func(taken bool) {
		if !ended && n.alive(incarnation) {
			ended = true
			n.stepper.ReportSnapshot(s, taken)
			n.wake()
		}
	}
	delay := n.w.snapshotDelay()
	n.w.after(delay+n.w.between(100*time.Millisecond, 300*time.Millisecond), func() { end(false) })
	parts, err := n.parts(s)
	if err != nil {
		n.w.trace("no snapshot %s: %v", n.name, err)
		return
	}
	for _, x := range n.w.nodes {
		if x.name != s.Node {
			continue
		}
		n.w.trace("snapshot %s to %s: %+v", n.name, x.name, s)
		if n.w.cutOff(n, x) {
			return
		}
		n.reportProgress(s, parts, delay)
		n.w.after(delay+n.w.between(time.Millisecond, 60*time.Millisecond), func() {
			x.install(parts, func(err error) {
				n.w.trace("snapshot at %s: %v", x.name, err)
				if err == nil {
					n.w.report.Snapshots++
				}
				if !n.w.cutOff(x, n) {
					n.w.after(n.w.between(50*time.Microsecond, 2*time.Millisecond), func() { end(err == nil) })
				}
			})
		})
	}
}

// cutOff draws whether a transmission between two nodes is lost.
func (w *world) cutOff(from, to *node) bool {
	return !w.healed && (w.broken[link{from.name, to.name}] > 0 || w.chance(w.faults.drop))
}

// parts exports a snapshot of the current state.
func (n *node) parts(s rafthost.Shipment) (parts [][]byte, err error) {
	e, err := rafthost.NewExport(n.db, s, n.w.exportOptions())
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	for {
		part, err := e.Next()
		if errors.Is(err, io.EOF) {
			return parts, nil
		}
		if err != nil {
			return nil, err
		}
		parts = append(parts, slices.Clone(part))
		if lost := n.w.lostParts(len(parts)); lost > 0 {
			parts = parts[:len(parts)-lost]
			if err := e.Resume(uint64(len(parts))); err != nil {
				n.w.check.violation("node %s cannot resume a snapshot: %v", n.name, err)
				return nil, err
			}
		}
	}
}

// install stages a snapshot and passes it to the Stepper, unless the node crashes meanwhile.
func (n *node) install(parts [][]byte, done func(error)) {
	if n.stepper == nil {
		return
	}
	var st *rafthost.Stage
	err := n.guard(func() (err error) {
		st, err = n.stage(parts)
		return err
	})
	synctest.Wait()
	if image := n.disk.image(); image != nil {
		n.w.report.Torn++
		n.stop(image)
		return
	}
	if errors.Is(err, rafthost.ErrNoGroup) {
		done(err)
		return
	}
	if err != nil {
		n.w.check.violation("node %s cannot stage a snapshot: %v", n.name, err)
		return
	}
	incarnation := n.incarnation
	n.stepper.Install(st, func(err error) {
		if err == nil {
			n.w.trace("installed %s: %+v", n.name, *st.Head())
		}
		n.w.after(0, func() {
			if !n.alive(incarnation) {
				return
			}
			if derr := st.Drop(); derr != nil {
				n.w.check.violation("node %s: drop a stage: %v", n.name, derr)
			}
			if err == nil {
				n.checkInstalled(st.Head().Group)
			}
			done(err)
		})
	})
	n.wake()
}

// checkInstalled checks a replica's rows after a snapshot.
func (n *node) checkInstalled(group uint64) {
	p, here := n.stepper.Progress(group)
	if !here {
		return
	}
	if err := errors.Join(n.damageSnapshot(group), n.w.workload.checkState(n, replicaOf{group, p.Replica}, p.Applied)); err != nil {
		n.w.check.violation("node %s: %v", n.name, err)
	}
}

// damageSnapshot injects the defects of snapshots that lack a keyspace.
func (n *node) damageSnapshot(group uint64) error {
	sub, damaged := map[HistoryDefect]byte{SnapshotLacksPast: mvcc.SubPast, SnapshotLacksLeases: mvcc.SubLease}[n.w.o.History]
	if !damaged {
		return nil
	}
	b := n.db.NewBatch()
	b.DeleteRange(store.GroupKey(group, sub), store.GroupEnd(group, sub))
	return b.Commit(false)
}

// snapshotSink builds a table's machine from an incoming snapshot.
type snapshotSink struct {
	*table.SnapshotLoader

	n     *node
	group uint64
}

func (n *node) arrive(group uint64) rafthost.SnapshotSink {
	return snapshotSink{table.NewSnapshotLoader(n.db, api.TableID(group)), n, group}
}

// Done implements rafthost.SnapshotSink.
func (a snapshotSink) Done() error { return nil }

// Machine implements rafthost.SnapshotSink.
func (a snapshotSink) Machine() (rafthost.Machine, error) {
	return a.n.record(a.group, a.SnapshotLoader.Machine()), nil
}

func (n *node) stage(parts [][]byte) (*rafthost.Stage, error) {
	n.stages++
	st, err := rafthost.NewStage(n.db, fmt.Sprintf("%s/%d", staging, n.stages), parts[0], n.stepper.Arrive)
	if err != nil {
		return nil, err
	}
	for i, p := range parts[1:] {
		whole, err := st.Take(p)
		if err != nil {
			return nil, err
		}
		if whole != (i == len(parts)-2) {
			return nil, errors.New("the snapshot's end marker is not its last part")
		}
	}
	return st, nil
}
