package quota

import (
	"math"
	"runtime/debug"
	"sync/atomic"
)

// Budget names something of which a node has a limited amount.
type Budget uint8

// The budgets. docs/reference/monitoring.md explains them to operators.
const (
	Connections Budget = iota
	Calls
	Streams
	Renewals
	Watches
	Exports
	Uploads
	Bodies
	Admission
	Answers
	Processor
	Rate
	Apply
	Replication
	Dedup
	Disk

	// Budgets is their number.
	Budgets
)

// String returns the budget's label in the metrics.
func (b Budget) String() string {
	return [Budgets]string{
		Connections: "connections", Calls: "calls", Streams: "streams", Renewals: "renewals", Watches: "watches", Exports: "exports",
		Uploads: "uploads", Bodies: "bodies", Admission: "admission", Answers: "answers", Processor: "processor",
		Rate: "rate", Apply: "apply", Replication: "replication", Dedup: "dedup", Disk: "disk",
	}[b]
}

// Meter counts how often each budget has delayed or refused a request. It is safe for concurrent use, and a nil Meter
// counts nothing.
type Meter struct {
	delayed, refused [Budgets]atomic.Uint64
}

// Delayed counts a request that begins to wait.
func (m *Meter) Delayed(b Budget) {
	if m != nil {
		m.delayed[b].Add(1)
	}
}

// Refused counts a refusal, at once or after a wait.
func (m *Meter) Refused(b Budget) {
	if m != nil {
		m.refused[b].Add(1)
	}
}

// Counts returns the counts of a budget.
func (m *Meter) Counts(b Budget) (delayed, refused uint64) {
	return m.delayed[b].Load(), m.refused[b].Load()
}

// nominalMemory is the heap for which the budgets are stated: that of a node in a cgroup of 2 GiB.
const nominalMemory = (2 << 30) * 0.9

// Memory is the limit of a process's heap in bytes, or 0 if there is none.
type Memory int64

// ProcessMemory returns the limit that the garbage collector has.
func ProcessMemory() Memory {
	limit := debug.SetMemoryLimit(-1) // only reads it
	if limit == math.MaxInt64 {
		return 0
	}
	return Memory(limit)
}

// Scale returns a budget in proportion to the limit, but at least a quarter of it, so that the largest request fits.
func (m Memory) Scale(budget int64) int64 {
	if m == 0 {
		return budget
	}
	return max(int64(float64(budget)/nominalMemory*float64(m)), budget/4)
}
