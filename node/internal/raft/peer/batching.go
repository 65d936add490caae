package peer

import (
	"net"
	"sync"
)

// batchingConn lies between TLS and the socket of a connection's dialling side, which sends the
// entries, the forwarded writes and the snapshots. TLS writes each record of 16 KiB separately,
// which costs a system call and wakes the receiver up each time. batchingConn collects the records
// of one write to TLS, and passes them to the socket together.
type batchingConn struct {
	net.Conn

	// TLS also writes from the goroutine that reads, for example to send an alert.
	mu struct {
		sync.Mutex
		isCollecting bool
		collected    []byte
	}
}

// Write implements net.Conn.
func (c *batchingConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mu.isCollecting {
		return c.Conn.Write(p)
	}
	c.mu.collected = append(c.mu.collected, p...)
	return len(p), nil
}

// collect holds further writes back until flush is called.
func (c *batchingConn) collect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.isCollecting = true
}

// flush sends the writes that were held back.
func (c *batchingConn) flush() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := c.Conn.Write(c.mu.collected)
	c.mu.collected = c.mu.collected[:0]
	c.mu.isCollecting = false
	return err
}

// writeAsOneBatch writes to a connection. If that has a batchingConn below it, all TLS records reach
// the socket in one write.
func writeAsOneBatch(conn net.Conn, p []byte) error {
	batching, canBatch := rawConn(conn).(*batchingConn)
	if !canBatch {
		_, err := conn.Write(p)
		return err
	}
	batching.collect()
	if _, err := conn.Write(p); err != nil {
		return err
	}
	return batching.flush()
}
