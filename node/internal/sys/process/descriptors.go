package process

import (
	"math"
	"syscall"

	"tidal/node/internal/sys/quota"
)

// nominalConnections is the limit of connections in 2 GiB of memory. An etcd client with a watch takes about 100 KiB, so
// the share of one client is half of the heap.
const nominalConnections = 16 << 10

// Descriptors divides the process's limit of open files. What no field takes remains for peers, snapshots, and the
// files that the database writes.
type Descriptors struct {
	Limit       int
	Database    int // sstables that are kept open
	Connections int // of clients, and of peers before their upgrade
	Metrics     int // connections to metrics.listen
}

// DivideDescriptors returns the shares of this process. A memory limit bounds its connections too.
func DivideDescriptors() Descriptors {
	limit := openFileLimit()
	database := min(limit/4, 4096)
	rest := min(limit/4, 1024)
	connections := limit - database - rest
	if memory := quota.ProcessMemory(); memory != 0 {
		connections = min(connections, int(memory.Scale(nominalConnections)))
	}
	return Descriptors{Limit: limit, Database: database, Connections: connections, Metrics: min(max(rest/8, 1), 32)}
}

// openFileLimit returns RLIMIT_NOFILE, whose soft limit the Go runtime has raised to the hard one.
func openFileLimit() int {
	var l syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &l) != nil {
		return math.MaxInt32
	}
	return int(min(l.Cur, math.MaxInt32))
}
