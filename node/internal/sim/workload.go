package sim

import (
	"fmt"
	"strings"
	"time"

	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/table"
)

// workload is the clients of a run, with the checks that depend on what they ask for.
type workload interface {
	// start schedules the clients and the faults.
	start()
	// applied checks an entry that a replica has applied into a batch that is not committed yet.
	applied(r *recorder, e rafthost.Entry, a *table.Answer)
	// checkState checks a replica's database at its applied index.
	checkState(n *node, at replicaOf, applied uint64) error
	// acknowledged returns the number of acknowledged writes.
	acknowledged() int
	// pending describes what the run still waits for, or returns "".
	pending() string
}

// rowWorkload reads and writes the rows of tables without history.
type rowWorkload struct {
	w       *world
	clients []*client
}

func (x *rowWorkload) start() {
	w := x.w
	for i := range clients {
		c := &client{w: w, number: i}
		x.clients = append(x.clients, c)
		w.after(w.between(0, 10*time.Millisecond), c.next)
	}
	w.startFaults()
	w.dedup.startClockJumps(w)
}

func (x *rowWorkload) applied(r *recorder, e rafthost.Entry, a *table.Answer) {
	x.w.check.recordApply(r.at, e, a, x.w.clock())
}

func (x *rowWorkload) checkState(n *node, at replicaOf, applied uint64) error {
	rows, err := n.rows(at.group)
	if err == nil {
		x.w.check.checkRows(at, applied, rows)
	}
	return err
}

func (x *rowWorkload) acknowledged() int { return x.w.check.acknowledged() }

func (x *rowWorkload) pending() string {
	var b strings.Builder
	for _, c := range x.clients {
		if c.op != nil {
			fmt.Fprintf(&b, "\nclient %d waits for group %d since %s", c.number, c.op.group, c.op.began)
		}
	}
	return b.String()
}
