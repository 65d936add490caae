package node

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/kit/fault"
)

// ErrMoved means that a volume was mounted over the data directory of a running node. The process
// must exit without further writes: they would go to the new directory, which may hold the node's
// real data.
var ErrMoved = errors.New("another directory has come to the place of the data directory")

// ErrStalled means that the raft loop was blocked for too long. The process must exit without
// waiting for it.
var ErrStalled = errors.New("the raft loop stalled for too long")

// DiskError is a storage failure that ended a node or prevented its start: its disk failed, or is
// damaged, or has no space left. It wraps ErrSetup.
type DiskError struct {
	Hint string // the remedy, for the operator
	full bool   // no space is left, and nothing else is wrong
	err  error
}

// Error returns the failure, including the affected file.
func (e *DiskError) Error() string { return ErrSetup.Error() + ": " + e.err.Error() }

// Unwrap returns ErrSetup and the cause.
func (e *DiskError) Unwrap() []error { return []error{ErrSetup, e.err} }

// ExitCode implements fault.Coded. A supervisor restarts the node unless the code is fault.Config.
func (e *DiskError) ExitCode() fault.Code {
	if e.full { // A later start may find space.
		return fault.Failed
	}
	return fault.Config
}

// Advice implements fault.Advised.
func (e *DiskError) Advice() string { return e.Hint }

// diskError wraps a fatal error in a *DiskError with a hint. ErrMoved is returned unchanged.
func (n *node) diskError(err error) error {
	if errors.Is(err, ErrMoved) {
		return err
	}
	id := n.o.Config.Node.ID
	e := &DiskError{err: err}
	wrong, fenced := errors.AsType[*api.Error](err)
	switch {
	case fenced && strings.Contains(wrong.Hint, "empty its data directory"):
		// Release 0.1.0 stored this hint on the disk. Show the current advice instead.
		e.Hint = api.KeepDiskHint(id)
	case fenced:
		e.Hint = wrong.Hint
	case isFull(err):
		e.full = true
		e.Hint = "make room on the file system of " + n.o.Config.Node.Data + ", then start the node again"
	case errors.Is(err, store.ErrDamaged):
		e.Hint = api.KeepDiskHint(id)
	default:
		e.Hint = "the kernel's log says more of the disk; start the node again once it is well, or " + api.KeepDiskHint(id)
	}
	return e
}

// isDiskError reports whether the disk caused an error.
func isDiskError(err error) bool {
	return errors.As(err, new(*store.DiskError)) || errors.Is(err, store.ErrDamaged) || isFull(err) || api.CodeOf(err) == api.CodeWrongDisk
}

// isFull reports whether an error is a lack of space or quota.
func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// checkEmptied detects a database that has lost its content. The format file is written only after
// the node's identity is stored, so a format file beside a database without an identity means
// damage.
func (n *node) checkEmptied() error {
	_, found, err := n.db.Get(store.NodeKey(store.NodeIdentity))
	if err != nil || found {
		return err
	}
	note := formatFile(n.o.Config)
	switch _, err := n.o.Disk.Stat(note); {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("check for the format file: %w", err)
	}
	return fmt.Errorf("%w: %s is there, and the database beside it is empty", store.ErrDamaged, note)
}

// blameAfter is the time for which the raft loop's current task must have run to count as the cause
// of a stall.
const blameAfter = 250 * time.Millisecond

// stallCause explains a stall of the raft loop.
func (n *node) stallCause() string {
	a := n.host.Activity()
	id := api.TableID(a.Group)
	name := id.String()
	if t, exists := n.cluster.View().Table(id); exists {
		name = t.Name
	}
	return explainStall(a, n.host.Clock(), name)
}

// explainStall describes what blocks the raft loop. It blames the loop's current task only if that
// has run for at least blameAfter. table is the name of the table that the task belongs to.
func explainStall(a rafthost.Activity, now time.Duration, table string) string {
	switch {
	case a.Task == rafthost.Stepping || now-a.Since < blameAfter:
		return "it is not waiting for the disk, so the node may lack processor time or memory"
	case a.Task == rafthost.Writing:
		return "it is waiting for the disk"
	case api.TableID(a.Group) == api.MetaGroup:
		return "it is applying a change of the metadata"
	}
	return "it is applying a write to table " + table
}
