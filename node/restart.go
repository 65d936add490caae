package node

import (
	"context"
	"errors"
	"os"
	"runtime/debug"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/ops/orders"
	"tidal/node/internal/placement/ready"
	"tidal/node/rules/trial"
)

// ErrPort means that a node withdrew its lease for a restart in place but could not keep its port.
// The process must exit so that its supervisor restarts it.
var ErrPort = errors.New("the port cannot be kept for a restart in place")

// ErrSlowClose means that a node did not close in time for a restart in place. The process must exit
// so that its supervisor restarts it.
var ErrSlowClose = errors.New("closing took too long for a restart in place")

// RestartError is returned by Run when the process must exec the node's next incarnation. The caller
// owns both open files: the port keeps queueing connections, and the data directory stays locked.
type RestartError struct {
	Port *os.File
	Lock *os.File
}

// Error implements error.
func (*RestartError) Error() string { return "the node restarts in place" }

// Close closes the files of a restart that does not happen.
func (e *RestartError) Close() error { return errors.Join(e.Port.Close(), e.Lock.Close()) }

// restartTarget is the target binary of a restart in place.
type restartTarget struct {
	// binary is the SHA-256 of the binary, or "" for the one at the node's path.
	binary  string
	checked string // SHA-256 of the binary that passed the check
	// trial holds the terms of the binary's trial. If it is zero, the binary is installed before it
	// runs.
	trial trial.Terms
}

// restart is the state of a restart in place. stop.go carries the restart out.
type restart struct {
	wanted     chan restartTarget            // capacity 1
	ordered    atomic.Pointer[restartTarget] // the pending order, or nil
	last       restartTarget                 // the last order begun; only lifecycle's goroutine uses it
	port       *os.File                      // set once the node has stopped accepting
	failed     error                         // set if the port could not be kept
	beganAt    time.Time                     // when the node began to carry out the order; zero: no restart
	portShutAt time.Time                     // when the node stopped accepting
	timedOut   chan struct{}                 // closed when closing has taken too long

	// graceBeganAt is the moment from which the last time limits count: all clients have been asked
	// to leave, and no transfer advances any more.
	graceBeganAt time.Time
	// onlyClientsAreSlow is set if the node has stopped accepting and the cluster has finished all
	// requests, so that any remaining connection waits only for its client.
	onlyClientsAreSlow bool
}

// order requests a restart. While one is pending, the same order has no effect, and an order for
// another binary is refused.
func (r *restart) order(next restartTarget) error {
	for {
		if r.ordered.CompareAndSwap(nil, &next) {
			r.wanted <- next // never blocks: the channel is emptied before ordered is cleared
			return nil
		}
		switch now := r.ordered.Load(); {
		case now == nil: // the pending restart was just cancelled
		case *now == next:
			return nil
		default:
			return &api.Error{
				Code:       api.CodeNotReady,
				Message:    "the node is going to restart with another binary",
				RetryAfter: time.Second,
			}
		}
	}
}

// orderRestart checks the target binary and requests a restart in place. It does not wait for the
// restart.
func (n *node) orderRestart(ctx context.Context, o api.NodeOrder) error {
	if n.o.Program == nil {
		return &api.Error{
			Code:    api.CodeCheckFailed,
			Message: "this node cannot be restarted in place: it has no binary to execute",
			Hint:    "stop and start its process",
		}
	}
	if p := n.currentPhase(); p != ready.Serving && p != ready.Start {
		return &api.Error{
			Code:       api.CodeNotReady,
			Message:    "the node is in phase " + string(p) + ": it can be restarted in place while it serves or waits for its lease",
			RetryAfter: time.Second,
		}
	}

	if err := n.mayOrder(o); err != nil {
		return err
	}
	if err := n.mayKeepPort(); err != nil {
		return orders.CheckFailed("this node cannot be restarted in place now: ", err)
	}
	if err := n.checkNextConfig(ctx); err != nil {
		return err
	}

	binary, terms := n.trials.Target(o)
	p, err := n.o.Program.Check(ctx, binary)
	if err != nil {
		return orders.CheckFailed("the binary for the restart fails its check: ", err)
	}
	next := restartTarget{binary: binary, checked: p.SHA256, trial: terms}
	if err = n.o.Program.Prepare(next.binary, next.checked); err != nil {
		return orders.CheckFailed("the binary for the restart cannot be installed: ", err)
	}

	// The checks above take time, so make sure that the order is still allowed.
	if o.Roll != 0 { // Somebody else may have taken over the roll while the binary was being checked.
		if err = n.admin.HoldsRoll(ctx, o.Roll, o.Epoch); err != nil {
			return err
		}
	}
	if err = n.mayOrder(o); err != nil {
		return err
	}

	if err = n.restart.order(next); err != nil {
		return err
	}
	n.log.InfoContext(ctx, "restart in place ordered", "by", o.By, "roll", o.Roll, "epoch", o.Epoch, "binary", o.Binary)
	return nil
}

// mayOrder returns an error if the restart order o conflicts with the current claim, which records
// who has drained this node. A node that still waits for its lease may be restarted without a
// claim, because a roll does not claim such a node.
func (n *node) mayOrder(o api.NodeOrder) error {
	if n.currentPhase() == ready.Start && n.cluster.Drain.Claim() == nil {
		return nil
	}
	return n.cluster.Drain.MayOrder(o)
}

// mayKeepPort returns an error if the next incarnation could not inherit the port.
func (n *node) mayKeepPort() error {
	port, err := n.listener.Dup()
	if err != nil {
		return err
	}
	return port.Close()
}

// releaseMemory returns free memory to the system before a restart in place, unless the node is
// congested. Otherwise exec would have to unmap that memory while clients wait, and more memory
// takes longer to unmap.
func (n *node) releaseMemory() {
	if !n.router.Congested() {
		debug.FreeOSMemory()
	}
}
