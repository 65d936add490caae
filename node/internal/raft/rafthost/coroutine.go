package rafthost

import (
	"errors"
	"iter"
)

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
