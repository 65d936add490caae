package rafthost

import (
	"sync"
	"time"
)

// Task is a kind of the loop's work.
type Task uint8

// The tasks.
const (
	Stepping Task = iota // anything else
	Applying             // a machine applies an entry
	Writing              // the loop waits for the database to take a batch
)

// Activity is the loop's current work. It explains a stall.
type Activity struct {
	Task  Task
	Group uint64        // of Applying
	Since time.Duration // on Options.Clock; not set for Stepping
}

// activity publishes the loop's Activity.
type activity struct {
	mu  sync.Mutex
	now Activity
}

func (a *activity) begin(task Task, group uint64, at time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.now = Activity{task, group, at}
}

func (a *activity) end() { a.begin(Stepping, 0, 0) }

// Activity returns what the loop is doing.
func (h *Host) Activity() Activity {
	a := &h.stepper.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.now
}
