package quota

import (
	"math"
	"runtime/debug"
)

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
