package process

import (
	"math"
	"syscall"
)

// Descriptors divides the process's limit of open files. What no field takes remains for peers, snapshots, and the
// files that the database writes.
type Descriptors struct {
	Limit       int
	Database    int // sstables that are kept open
	Connections int // of clients, and of peers before their upgrade
	Metrics     int // connections to metrics.listen
}

// DivideDescriptors returns the shares of this process.
func DivideDescriptors() Descriptors {
	limit := openFileLimit()
	database, rest := min(limit/4, 4096), min(limit/4, 1024)
	return Descriptors{Limit: limit, Database: database, Connections: limit - database - rest, Metrics: min(max(rest/8, 1), 32)}
}

// openFileLimit returns RLIMIT_NOFILE, whose soft limit the Go runtime has raised to the hard one.
func openFileLimit() int {
	var l syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l) != nil {
		return math.MaxInt32
	}
	return int(min(l.Cur, math.MaxInt32))
}
