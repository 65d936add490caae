package rafthost

import (
	"errors"
	"fmt"
	"iter"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/internal/disk/store"
	"tidal/node/kit/defects"
)

// committed is the entries of one Ready that are not applied yet.
type committed struct {
	entries []*pb.Entry
	at      time.Duration // of the pass that got them
}

// applyState is a replica's work between the commit and the applied index.
type applyState struct {
	// Invariant: the entries follow log.Applied() without a gap, and the group is dirty or deferred unless there are none.
	unapplied []committed
	// application is nil unless it is suspended within an entry.
	application *application
}

// application applies the first of a group's unapplied entries into a batch of its own, because it may take several
// passes. Nothing outside the machine changes until it is finished, except by its last entry.
type application struct {
	worker  *coroutine
	batch   *store.Batch
	results []result      // one for each entry so far
	conf    *pb.ConfState // set if the last entry has changed the configuration
}

// result is a machine's answer to an entry.
type result struct {
	id     [16]byte
	data   []byte
	answer any
}

// takeTurn applies a group's entries until the turn is over.
func (s *Stepper) takeTurn(g *group) error {
	for len(g.unapplied) > 0 {
		if g.application == nil {
			g.application = s.newApplication(g)
		}
		a := g.application
		s.activity.begin(Applying, g.id, s.o.Clock())
		finished, err := a.worker.run()
		s.activity.end()
		if !finished {
			return nil
		}
		g.application = nil
		s.keepSpare(a.worker)
		if err != nil {
			return errors.Join(fmt.Errorf("group %d: %w", g.id, err), a.batch.Close())
		}
		if err = s.finish(g, a); err != nil || s.turn.over() {
			return err
		}
	}
	return nil
}

func (s *Stepper) newApplication(g *group) *application {
	a := &application{worker: s.spare, batch: s.o.DB.NewBatch()}
	s.spare = nil
	if a.worker == nil {
		a.worker = newCoroutine()
	}
	a.worker.job = func() error { return s.fill(g, a) }
	a.batch.SetMeter(func(rows int) error {
		wasOver := s.turn.spend(rows)
		if !wasOver && !s.waitsForDisk(g) {
			return nil
		}
		return a.worker.suspend()
	})
	return a
}

func (s *Stepper) keepSpare(c *coroutine) {
	if s.spare != nil {
		s.spare.end()
	}
	s.spare = c
}

// fill is the job of an application. It ends with the first entry that leaves the turn nearly used, or after which
// others must see the state: a change of the configuration, the entry of a Cutter, or one whose changes the batch does not show.
func (s *Stepper) fill(g *group, a *application) error {
	cutter, cuts := g.machine.(Cutter)
	turn := s.turn.number
	for _, e := range g.unapplied[0].entries {
		if err := g.applyEntry(a, e); err != nil {
			return fmt.Errorf("apply entry %d: %w", e.GetIndex(), err)
		}
		if a.conf != nil || a.batch.HasRuns() || (cuts && cutter.Cut()) || s.turn.number != turn || s.turn.nearlyOver() {
			break
		}
	}
	g.machine.Flush(a.batch)
	return a.batch.Spill()
}

func (g *group) applyEntry(a *application, e *pb.Entry) (err error) {
	if e.GetType() != pb.EntryNormal {
		a.results = append(a.results, result{})
		a.batch.SetMeter(nil) // raft acts on the configuration at once, so it must be stored in this pass
		a.conf, err = g.reconfigure(e)
		return err
	}
	in := Entry{Index: e.GetIndex(), Term: e.GetTerm()}
	if len(e.GetData()) > 0 {
		if in.Elapsed, in.Data, err = Unstamp(e.GetData()); err != nil {
			return err
		}
	}
	id, answer, err := g.machine.Apply(a.batch, in)
	a.results = append(a.results, result{id, in.Data, answer})
	return err
}

// finish commits an application, and answers the proposals of its entries.
func (s *Stepper) finish(g *group, a *application) error {
	entries := g.takeUnapplied(len(a.results))
	var answers []func()
	applied := g.log.Applied()
	for i, e := range entries {
		applied.Index = e.GetIndex()
		applied.Term = e.GetTerm()
		r := &a.results[i]
		switch {
		case e.GetType() != pb.EntryNormal:
			applied.Conf = a.conf
			g.settleAfter = g.lastAppended
			g.retryReads()
		case g.appended[r.id] != nil:
			answers = append(answers, g.takeProposals(r.id, r.data, r.answer))
		}
		g.confApplied(e, applied.Conf, &answers)
	}
	record := g.log.Apply
	switch {
	case defects.On(g.defect == CommitNotWithRows):
		record = g.log.ApplyWithoutCommit
	case defects.On(g.defect == ConfNotWithRows):
		record = g.log.ApplyWithoutConf
	}
	a.batch.SetMeter(nil)
	if err := record(a.batch, applied); err != nil {
		return errors.Join(err, a.batch.Close())
	}
	if err := s.commitApplied(a.batch); err != nil {
		return err
	}
	g.machine.Committed()
	g.gauge.Applied.Store(applied.Index)
	g.gauge.Advanced.Fire()
	g.gauge.Moved.Store(int64(s.o.Clock()))
	g.acknowledge(entries)
	s.markActive(g)
	if was := g.state; g.observe(nil, was.Term) {
		g.updateCurrent()
		s.o.Events(Event{Group: g.id, Was: was, State: g.state})
	}
	for _, answer := range answers {
		answer()
	}
	return nil
}

// commitApplied writes the effects of entries without a sync. The entries are durable on a quorum and on this disk, so
// they are applied again after a crash. A spilled batch is durable at once, so all that precedes it is synced first.
func (s *Stepper) commitApplied(b *store.Batch) error {
	if !b.Spilled() {
		s.o.Memo(b)
		return s.commit(b, false)
	}
	before := s.o.DB.NewBatch()
	s.o.Memo(before)
	if err := s.sync(before); err != nil {
		return errors.Join(err, b.Close())
	}
	return s.commit(b, false)
}

// takeUnapplied removes n entries of the first Ready.
func (g *group) takeUnapplied(n int) []*pb.Entry {
	first := &g.unapplied[0]
	taken := first.entries[:n]
	first.entries = first.entries[n:]
	if len(first.entries) == 0 {
		*first = committed{}
		g.unapplied = g.unapplied[1:]
	}
	return taken
}

// acknowledge tells raft that entries are applied. Raft's own response covers a whole Ready; waiting for that would let
// the log be truncated beyond the index that raft takes for applied.
func (g *group) acknowledge(entries []*pb.Entry) {
	_ = g.rn.Step(&pb.Message{ // local messages never fail
		Type: pb.MsgStorageApplyResp.Enum(), From: new(raft.LocalApplyThread), To: &g.state.Replica, Entries: entries,
	})
}

// dropUnapplied gives up the unapplied entries, when a snapshot replaces them or the replica ends.
func (g *group) dropUnapplied() {
	if a := g.application; a != nil {
		a.worker.end()
		_ = a.batch.Close() // at worst it leaves files, which the next start removes
	}
	for _, c := range g.unapplied {
		g.acknowledge(c.entries) // or raft would count their bytes against maxCommitted for ever
	}
	g.applyState = applyState{}
	g.gauge.Waiting.Store(0)
}

var errDropped = errors.New("the replica has ended or takes a snapshot")

// coroutine runs jobs that can be suspended. It never runs at the same time as its caller, so the loop stays
// deterministic and needs no locks. It is reused, because a new one must grow its stack.
type coroutine struct {
	resume func() (finished, ok bool)
	end    func() // also fails a suspended job
	yield  func(finished bool) bool
	job    func() error
	err    error // of the last job
}

func newCoroutine() *coroutine {
	c := &coroutine{}
	c.resume, c.end = iter.Pull(func(yield func(bool) bool) {
		c.yield = yield
		for more := true; more; more = yield(true) {
			c.err = c.runJob()
			c.job = nil
		}
	})
	return c
}

func (c *coroutine) runJob() (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = panicError(r) // the caller's stack would not show the cause
		}
	}()
	return c.job()
}

// run starts or continues the job, until it finishes or suspends itself.
func (c *coroutine) run() (finished bool, err error) {
	finished, _ = c.resume()
	return finished, c.err
}

// suspend returns from run, and waits for its next call. Only the job calls it, and must return its error.
func (c *coroutine) suspend() error {
	if !c.yield(false) {
		return errDropped
	}
	return nil
}
