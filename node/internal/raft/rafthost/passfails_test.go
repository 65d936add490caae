package rafthost_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"tidal/node/internal/raft/rafthost"
)

// TestFailedPassEndsTheHost: Run returns the error of a failed pass, and unanswered proposals get an
// unknown outcome.
func TestFailedPassEndsTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newSoleVoter(t, discardSender{})
		h := rafthost.NewHost(l.stepper, 0)
		ended := make(chan error, 1)
		go func() { ended <- h.Run(t.Context()) }()
		synctest.Wait()
		broken := errors.New("it cannot be applied")
		l.machine.err = broken
		r := propose(t.Context(), h, "one")
		synctest.Wait()
		select {
		case err := <-ended:
			if !errors.Is(err, broken) {
				t.Errorf("the host ended with %v", err)
			}
		default:
			t.Fatal("the host keeps running after a failed pass")
		}
		if got := <-r; !errors.Is(got.err, rafthost.ErrUnknown) {
			t.Errorf("what the pass was about is answered %v, %v", got.answer, got.err)
		}
		l.check(l.db.Close())
	})
}
