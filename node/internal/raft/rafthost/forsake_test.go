package rafthost_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/internal/raft/rafthost"
)

// With a stalled loop, AbandonWaiters releases the callers of one group and leaves the others waiting.
func TestAbandonWaitersReleasesOnlyOneGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleVoter(t, discardSender{})
		h := rafthost.NewHost(l.stepper, 0)
		ctx, cancel := context.WithCancel(t.Context())
		write, read := propose(ctx, h, "one"), make(chan error, 1)
		go func() { read <- h.ReadIndex(ctx, 1) }()
		<-time.After(time.Second)
		h.AbandonWaiters(2)
		synctest.Wait()
		select {
		case r := <-write:
			t.Fatalf("a proposal to another group: %+v", r)
		case err := <-read:
			t.Fatalf("a read of another group: %v", err)
		default:
		}
		h.AbandonWaiters(1)
		if r := <-write; !errors.Is(r.err, rafthost.ErrUnknown) {
			t.Errorf("a proposal that the loop may carry out: %v", r.err)
		}
		if err := <-read; !errors.Is(err, rafthost.ErrNotLeader) {
			t.Errorf("a read: %v", err)
		}
		// When the loop resumes, new requests succeed.
		later := propose(ctx, h, "two")
		ended := make(chan error, 1)
		go func() { ended <- h.Run(ctx) }()
		if r := <-later; r.err != nil || r.answer != "two at 3" {
			t.Errorf("%v, %v", r.answer, r.err)
		}
		cancel()
		l.check(<-ended)
		l.check(l.db.Close())
	})
}
