package answer

import (
	"io"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"tidal/node/internal/sys/quota"
)

// While answers wait for memory, a client that holds some must read at minRate. It may fall behind that rate by grace.
// Buffers on the way make a steady reader take its bytes in bursts, so it may also be ahead, by up to maxCredit.
const (
	grace     = 2 * time.Second
	minRate   = 32 << 10 // bytes a second
	maxCredit = 30 * time.Second

	sweepEvery = 250 * time.Millisecond
	warnEvery  = 10 * time.Second
)

// ChunkBytes is the size of the writes by which Send measures a client's progress.
const ChunkBytes = 64 << 10

// Connection is the way to a Client. Abort must not block, and must make all writes fail.
type Connection interface {
	RemoteAddr() net.Addr
	Abort()
	// LimitUnsent keeps the system from buffering much, so that writes follow the pace of the reader.
	LimitUnsent()
}

// Client is a connection to which answers are sent. It is safe for concurrent use. A nil Client is never disconnected.
type Client struct {
	conn Connection

	sent     atomic.Int64 // bytes so far
	held     atomic.Int64 // memory of the answers that are being sent to it
	encoding atomic.Int64 // those among them that wait for a time slice
	due      atomic.Int64 // Unix nanoseconds by which it must have read more
	cut      bool         // the budget's lock guards it
}

// NewClient returns the client of a connection.
func NewClient(conn Connection) *Client { return &Client{conn: conn} }

// Sent counts bytes that the connection has taken.
func (c *Client) Sent(bytes int) {
	if c == nil {
		return
	}
	if sent := c.sent.Add(int64(bytes)); sent >= ChunkBytes && sent-int64(bytes) < ChunkBytes {
		c.conn.LimitUnsent()
	}
	now := time.Now()
	due := max(c.due.Load(), now.Add(-grace).UnixNano()) + int64(bytes)*int64(time.Second)/minRate
	c.due.Store(min(due, now.Add(maxCredit).UnixNano()))
}

// resume ends a time in which the node, and not the client, has held an answer up.
func (c *Client) resume() {
	c.due.Store(max(c.due.Load(), time.Now().Add(sweepEvery).UnixNano()))
	c.encoding.Add(-1)
}

// SendTo marks the answer as waiting for a client, and ends the reservation's time slice. Call it before each write that may block.
func (r *Reservation) SendTo(c *Client) {
	r.Rest()
	if r.Bytes() == 0 || r.client != nil || c == nil {
		return
	}
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	r.client = c
	if c.held.Add(int64(r.bytes)) == int64(r.bytes) {
		c.due.Store(max(c.due.Load(), time.Now().Add(grace).UnixNano()))
	}
}

// Send writes a part of the answer to a client's connection, in chunks of at most ChunkBytes.
func (r *Reservation) Send(c *Client, conn io.Writer, part []byte) error {
	r.SendTo(c)
	for chunk := range slices.Chunk(part, ChunkBytes) {
		if _, err := conn.Write(chunk); err != nil {
			return err
		}
		c.Sent(len(chunk))
	}
	return nil
}

// watchClientsLocked schedules a sweep if any reservation waits for memory.
func (b *Budget) watchClientsLocked() {
	if len(b.shared.waiting)+len(b.reserve.waiting) > 0 && b.sweeper == nil {
		b.sweeper = time.AfterFunc(sweepEvery, b.sweep)
	}
}

// sweep disconnects the clients that do not read or may not read, if others wait for their memory.
func (b *Budget) sweep() {
	b.mu.Lock()
	var clients []*Client
	var last quota.Holder
	now := time.Now()
	for _, r := range slices.Concat(b.shared.inTheWay(), b.reserve.inTheWay()) {
		c := r.client
		if c == nil || c.cut {
			continue
		}
		if c.overdue(now) || (b.o.Revoked != nil && b.o.Revoked(r.holder)) {
			c.cut = true
			clients = append(clients, c)
			last = r.holder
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
		b.o.Log.Warn("disconnecting a client that does not read its answers or has lost its grant, while others wait for their memory",
			"client", last.Client.Name, "table", last.Table, "address", clients[len(clients)-1].conn.RemoteAddr().String())
	}
	for _, c := range clients {
		c.conn.Abort()
	}
}

func (c *Client) overdue(now time.Time) bool {
	return c.encoding.Load() == 0 && now.UnixNano() > c.due.Load()
}

// inTheWay returns the reservations whose memory the waiters need: those of the holders that have at least as much as a
// waiting holder.
func (p *pool) inTheWay() (reservations []*Reservation) {
	for _, s := range p.shares {
		if slices.ContainsFunc(p.waiting, func(waiting *share) bool { return waiting.used <= s.used }) {
			reservations = slices.AppendSeq(reservations, maps.Keys(s.reservations))
		}
	}
	return reservations
}
