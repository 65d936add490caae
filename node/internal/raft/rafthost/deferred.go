package rafthost

import (
	"time"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/sys/pace"
)

// deferral is the longest time for which work waits to share a message with other work.
const deferral = 5 * time.Millisecond

// deferredState is a leader's work that waits for a deferral: an announcement of the commit index, and proposals that
// have arrived while earlier entries are not committed. Over a fast link the commit comes first, and the proposals share
// one append and one sync on each replica. Over a slow link the deferral ends first, so none waits for two round trips.
type deferredState struct {
	deferred bool // see Stepper.deferred
	overdue  bool // the next pass must not defer the proposals again
	writers  pace.Writers
}

// deferWork lists a group for RunDeferred.
func (s *Stepper) deferWork(g *group) {
	if !g.deferred {
		g.deferred = true
		s.deferred = append(s.deferred, g)
	}
}

// defersProposals reports whether the queued proposals of a group wait: for the commit of the entries before them, or
// for more writers.
func (s *Stepper) defersProposals(g *group) bool {
	overdue := g.overdue
	g.overdue = false
	g.writers.Count(len(g.queued)+len(g.appended), overdue)
	if !s.o.Defers || overdue || len(g.queued) == 0 || g.queuedBytes >= maxMessage || !g.state.Owns {
		return false
	}
	if g.rn.BasicStatus().GetCommit() >= g.lastAppended && !g.writers.ExpectsMore(len(g.queued)) {
		return false
	}
	s.deferWork(g)
	return true
}

// HasDeferred reports whether RunDeferred may have work.
func (s *Stepper) HasDeferred() bool { return len(s.deferred) > 0 }

// RunDeferred announces the commit indexes that no append has carried, and schedules the deferred proposals and the
// entries that wait for the database.
func (s *Stepper) RunDeferred() {
	for _, g := range s.deferred {
		g.deferred = false
		if s.groups[g.id] != g {
			continue
		}
		s.announceCommit(g)
		if len(g.unapplied) > 0 {
			s.markActive(g)
		}
		if len(g.queued) > 0 {
			g.overdue = true
			s.markDirty(g)
		}
	}
	s.deferred = nil
	s.out.flush()
}

// batcher collects the outgoing messages of all groups into one batch for each node.
type batcher struct {
	sender  Sender
	batches map[string][]byte // unsent messages by node; each is shorter than raftwire.MaxRaftBatch
	order   []string          // keys of batches in order of first use, for a deterministic flush
}

// add appends a message for replica to of g with encode, and sends the batch if it is full. A batch
// begins with pass, the number of the last sync. Messages to unknown replicas and to g itself are dropped.
func (o *batcher) add(g *group, to, pass uint64, encode func([]byte) []byte) {
	node := g.nodes[to]
	if node == "" || to == g.state.Replica {
		return
	}
	b, started := o.batches[node]
	if !started {
		o.order = append(o.order, node)
	}
	if len(b) == 0 {
		b = raftwire.AppendPass(raftwire.NewRaftBatch(), pass)
	}
	b = encode(b)
	if len(b) >= raftwire.MaxRaftBatch {
		o.sender.Send(node, b)
		b = nil
	}
	o.batches[node] = b
}

// flush sends all batches.
func (o *batcher) flush() {
	for _, node := range o.order {
		if b := o.batches[node]; len(b) > 0 {
			o.sender.Send(node, b)
		}
	}
	clear(o.batches)
	o.order = o.order[:0]
}
