package answer

import (
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"
)

// While answers wait for room, a client that holds some must keep reading: at minRate, and fast enough to have all of its
// answers within maxSending. It may fall behind that by grace.
const (
	grace      = 2 * time.Second
	minRate    = 32 << 10 // bytes a second
	maxSending = time.Minute

	sweepEvery = 250 * time.Millisecond
	warnEvery  = 10 * time.Second
)

// ChunkBytes is the size of the writes by which Send measures a client's progress.
const ChunkBytes = 64 << 10

// Connection is the part of a net.Conn that a Client needs. Close must not block, and must make all writes fail.
type Connection interface {
	RemoteAddr() net.Addr
	Close() error
}

// Client is a connection to which answers are sent. It is safe for concurrent use. A nil Client is never disconnected.
type Client struct {
	conn Connection

	held     atomic.Int64 // room of the answers that are being sent to it
	encoding atomic.Int64 // those among them that wait for a turn
	due      atomic.Int64 // Unix nanoseconds by which it must have read more
	cut      bool         // the budget's lock guards it
}

// NewClient returns the client of a connection.
func NewClient(conn Connection) *Client { return &Client{conn: conn} }

// Sent counts bytes that the connection has taken.
func (k *Client) Sent(bytes int) {
	if k == nil {
		return
	}
	held := k.held.Load()
	if held == 0 {
		return
	}
	rate := max(minRate, held/int64(maxSending/time.Second))
	now := time.Now()
	due := max(k.due.Load(), now.Add(-grace).UnixNano()) + int64(bytes)*int64(time.Second)/rate
	k.due.Store(min(due, now.Add(grace).UnixNano()))
}

// resume ends a time in which the node, and not the client, has held an answer up.
func (k *Client) resume() {
	k.due.Store(max(k.due.Load(), time.Now().Add(sweepEvery).UnixNano()))
	k.encoding.Add(-1)
}

// SendTo marks the answer as waiting for a client, and ends the reservation's turn. Call it before each write that may block.
func (c *Reservation) SendTo(k *Client) {
	c.Rest()
	if c.Bytes() == 0 || c.client != nil || k == nil {
		return
	}
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.client, c.sendingAt = k, time.Now()
	if k.held.Add(int64(c.bytes)) == int64(c.bytes) {
		k.due.Store(c.sendingAt.Add(grace).UnixNano())
	}
}

// Send writes a part of the answer to a client's connection, in chunks of at most ChunkBytes.
func (c *Reservation) Send(k *Client, conn io.Writer, part []byte) error {
	c.SendTo(k)
	for chunk := range slices.Chunk(part, ChunkBytes) {
		if _, err := conn.Write(chunk); err != nil {
			return err
		}
		k.Sent(len(chunk))
	}
	return nil
}

// watchClientsLocked schedules a sweep if any reservation waits for room.
func (b *Budget) watchClientsLocked() {
	for i := range b.pools {
		if len(b.pools[i].waiting) > 0 && b.sweeper == nil {
			b.sweeper = time.AfterFunc(sweepEvery, b.sweep)
		}
	}
}

// sweep disconnects the clients that do not read, if others wait for their room.
func (b *Budget) sweep() {
	b.mu.Lock()
	var clients []*Client
	table, now := "", time.Now()
	for i := range b.pools {
		for _, c := range b.pools[i].inTheWay() {
			if k := c.client; k != nil && !k.cut && c.overdue(now) {
				k.cut, clients, table = true, append(clients, k), c.holder.Table
			}
		}
	}
	b.cuts += int64(len(clients))
	warn := len(clients) > 0 && now.Sub(b.warnedAt) >= warnEvery
	if warn {
		b.warnedAt = now
	}
	b.sweeper = nil
	b.watchClientsLocked()
	b.mu.Unlock()
	if warn {
		b.o.Log.Warn("disconnecting a client that does not read its answers, while others wait for their memory",
			"table", table, "address", clients[len(clients)-1].conn.RemoteAddr().String())
	}
	for _, k := range clients {
		_ = k.conn.Close() // it may be closed already
	}
}

func (c *Reservation) overdue(now time.Time) bool {
	// The other answers of a connection can hide that one is not read.
	return c.client.encoding.Load() == 0 && (now.UnixNano() > c.client.due.Load() || now.Sub(c.sendingAt) > maxSending+grace)
}

// inTheWay returns the holders whose room the waiters need: those of their own tables, or all if a table starves.
func (p *pool) inTheWay() (reservations []*Reservation) {
	starving := false
	for _, s := range p.waiting {
		starving = starving || starves(s)
	}
	for _, s := range p.shares {
		if starving || len(s.queue) > 0 {
			for c := range s.holders {
				reservations = append(reservations, c)
			}
		}
	}
	return reservations
}
