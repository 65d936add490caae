package node

import (
	"math"
	"syscall"
)

// descriptors divides the process's limit of open files. What no field takes remains for peers, snapshots, and the
// files that the database writes.
type descriptors struct {
	limit       int
	database    int // sstables that are kept open
	connections int // of clients, and of peers before their upgrade
	metrics     int // connections to metrics.listen
}

func divideDescriptors(limit int) descriptors {
	database, rest := min(limit/4, 4096), min(limit/4, 1024)
	return descriptors{limit: limit, database: database, connections: limit - database - rest, metrics: min(max(rest/8, 1), 32)}
}

// openFileLimit returns RLIMIT_NOFILE, whose soft limit the Go runtime has raised to the hard one.
func openFileLimit() int {
	var l syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l) != nil {
		return math.MaxInt32
	}
	return int(min(l.Cur, math.MaxInt32))
}
