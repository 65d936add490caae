package rafthost_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"tidal/node/internal/format/raftwire"
	"tidal/node/internal/raft/rafthost"
)

const (
	catchUpLog = 64 << 10 // Options.LogBytes
	catchUpRow = 8 << 10
)

// catchingUp is a group whose leader has begun a snapshot for its third replica.
type catchingUp struct {
	*testCluster
	lead, follower *node
	shipment       rafthost.Shipment
	parts          [][]byte
	index          uint64
	sent           int64
	rows           int
	pending        *reply
}

func newCatchingUp(t *testing.T, defect rafthost.Defect) *catchingUp {
	t.Helper()
	c := &catchingUp{testCluster: (&testCluster{T: t, groups: []uint64{1}, logBytes: catchUpLog, defect: defect}).start()}
	c.lead, c.follower, _ = c.behind(1)
	for len(c.lead.owed) == 0 {
		c.tick()
	}
	c.shipment, c.lead.owed = c.lead.owed[0], nil
	c.parts = c.lead.parts(c.shipment, defect)
	head, err := raftwire.DecodeSnapshot(c.parts[0])
	c.check(err)
	c.index = head.Index
	return c
}

// run sends so many bytes each tick, beside one writer of up to four rows a tick. It returns
// the bytes written.
func (c *catchingUp) run(ticks int, perTick int64) int {
	before := c.rows
	for range ticks {
		c.sent += perTick
		c.lead.stepper.SnapshotProgress(c.shipment, c.index, c.sent)
		for i := 0; i < 4 && (c.pending == nil || c.pending.times > 0); i++ {
			if c.pending != nil {
				c.checkReply("a write", c.pending, nil)
			}
			c.rows++
			c.pending = c.lead.propose(1, fmt.Sprintf("%016d%s", c.rows, strings.Repeat("x", catchUpRow)))
			c.settle()
		}
		c.tick()
	}
	return (c.rows - before) * catchUpRow
}

func (c *catchingUp) retains() bool {
	start, _ := c.lead.log(1)
	return start <= c.index
}

// This test writes many times the log's bound while a snapshot travels.
func TestOneSnapshotIsEnoughUnderHeavyWrites(t *testing.T) {
	for defect, wantOwed := range map[rafthost.Defect]int{rafthost.NoDefect: 0, rafthost.CutBehindSnapshot: 1} {
		c := newCatchingUp(t, defect)
		if written := c.run(60, 32<<10); written < 10*catchUpLog {
			t.Fatalf("only %d bytes were written", written)
		}
		st, r := c.follower.stage(c.parts), &reply{}
		c.follower.stepper.Install(st, r.ended)
		c.settle()
		c.check(st.Drop())
		c.lead.stepper.ReportSnapshot(c.shipment, true)
		c.ticks()
		if len(c.lead.owed) != wantOwed {
			t.Errorf("defect %d: %d more snapshots are owed, want %d", defect, len(c.lead.owed), wantOwed)
		}
		if defect == rafthost.NoDefect && (c.retains() || !slices.Equal(c.follower.texts(1), c.lead.texts(1))) {
			t.Errorf("the follower has %d of %d rows; log retained: %t", len(c.follower.texts(1)), len(c.lead.texts(1)), c.retains())
		}
	}
}

func TestCatchUpThrottlesWriters(t *testing.T) {
	c := newCatchingUp(t, rafthost.NoDefect)
	if got := c.run(7, 1); got != 7*4*catchUpRow {
		t.Errorf("within the free allowance %d bytes were written", got)
	}
	c.run(5, 1)
	if got := c.run(40, 16<<10); got < 150<<10 || got > 180<<10 {
		t.Errorf("%d bytes were written while 640 KiB were sent, want a quarter", got)
	}
	c.lead.propose(1, strings.Repeat("y", 2<<20))
	c.checkReply("a write behind a full queue", c.lead.propose(1, "more"), rafthost.ErrBusy)
}

// A replica without progress holds up neither the writers nor, past its
// bound, the log.
func TestStalledCatchUpHoldsNeitherWritersNorLog(t *testing.T) {
	c := newCatchingUp(t, rafthost.NoDefect)
	c.run(22, 0)
	if got := c.run(4, 0); got != 4*4*catchUpRow || !c.retains() {
		t.Errorf("%d bytes were written; log retained: %t", got, c.retains())
	}
	c.run(30, 0)
	if c.retains() {
		t.Error("the log is retained past its bound")
	}
}

func TestCatchUpReleasesTheLog(t *testing.T) {
	for name, end := range map[string]func(*catchingUp){
		"snapshot failed": func(c *catchingUp) { c.lead.stepper.ReportSnapshot(c.shipment, false) },
		"disk full":       func(c *catchingUp) { c.lead.stepper.SetDiskFull(true) },
		"abandoned": func(c *catchingUp) {
			for range 900 {
				c.tick()
			}
		},
	} {
		c := newCatchingUp(t, rafthost.NoDefect)
		c.run(20, 64<<10)
		if !c.retains() {
			t.Fatal("the log is not retained")
		}
		end(c)
		c.ticks()
		if c.retains() {
			t.Errorf("%s: the log is still retained", name)
		}
	}
}
