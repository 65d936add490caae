package server

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

// A connection is pending until its first authorized request, and admitted from then on. Admitted connections may take
// 7/9 of the budget, or 7/8 with the admins' reserve. A new connection displaces only pending ones. So health checks and
// peers, which stay pending, always get in, and connections without a certificate never displace a working client.
type standing uint8

const (
	pending standing = iota
	admitted
	evicted // closed, and tracked until its goroutine notices
)

const (
	// minEvictIdle is the idle time from which an admitted connection may be closed. A busier one is probably about to
	// send a request, which would fail with an unknown outcome.
	minEvictIdle = 100 * time.Millisecond
	// evictShare is the part of the budget that one eviction frees, since each sorts all connections.
	evictShare      = 64
	shedLogInterval = time.Minute
)

// connBudget bounds the connections. conns.mu guards it.
type connBudget struct {
	limit    int // 0: none
	pending  int64
	admitted shares
	shed     uint64                 // connections closed or refused
	scanned  map[api.Principal]bool // holders that have found no idle connection, and need not look before nextScan
	nextScan time.Time
	nextLog  time.Time
}

func (b *connBudget) count(entry *conn, change int64) {
	switch entry.standing {
	case pending:
		b.pending += change
	case admitted:
		b.admitted.add(entry.holder, change)
	case evicted:
	}
}

// LimitConnections bounds the open connections. Call it before the server accepts any.
func (s *Server) LimitConnections(limit int) { s.conns.budget.limit = limit }

// ConnectionsShed returns the number of connections that were closed or refused because of the limit.
func (s *Server) ConnectionsShed() uint64 {
	s.conns.mu.Lock()
	defer s.conns.mu.Unlock()
	return s.conns.budget.shed
}

// byClient counts the admitted connections of one client, or of all if the name is "".
func (c *conns) byClient(only string) map[string]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := map[string]int64{}
	for client, held := range c.budget.admitted.held {
		if only == "" || client.Name == only {
			counts[client.Name] += held
		}
	}
	return counts
}

// add starts tracking a connection. The caller holds mu, as for forget, setStanding and evict.
func (c *conns) add(nc net.Conn, entry *conn) {
	c.forget(nc)
	c.open[nc] = entry
	c.budget.count(entry, 1)
}

func (c *conns) forget(nc net.Conn) {
	if entry := c.open[nc]; entry != nil {
		c.budget.count(entry, -1)
		delete(c.open, nc)
	}
}

func (c *conns) setStanding(entry *conn, to standing) {
	c.budget.count(entry, -1)
	entry.standing = to
	c.budget.count(entry, 1)
}

// evict marks the matching connections that were inactive for longest, and returns them for closing.
func (c *conns) evict(match func(*conn) bool) (victims []net.Conn) {
	type candidate struct {
		nc    net.Conn
		since time.Time
	}
	var all []candidate
	for nc, entry := range c.open {
		if match(entry) {
			_, since := entry.busy()
			all = append(all, candidate{nc, since})
		}
	}
	slices.SortFunc(all, func(a, b candidate) int { return a.since.Compare(b.since) })
	for _, v := range all[:min(len(all), max(c.budget.limit/evictShare, 1))] {
		c.setStanding(c.open[v.nc], evicted)
		victims = append(victims, v.nc)
	}
	return victims
}

// trackConn implements http.Server.ConnState. For a new connection it runs in the accept loop, so the next one is
// accepted only when there is room.
func (s *Server) trackConn(nc net.Conn, state http.ConnState) {
	c := &s.conns
	c.track(nc, state)
	if state != http.StateNew || c.budget.limit == 0 {
		return
	}
	c.mu.Lock()
	var victims []net.Conn
	if c.budget.pending+c.budget.admitted.total > int64(c.budget.limit) {
		// Also one with a request in progress: a client without a certificate can make that last.
		victims = c.evict(func(entry *conn) bool { return entry.standing == pending && entry != c.open[nc] })
	}
	c.mu.Unlock()
	s.closeEvicted(victims)
}

// admitConn admits the connection of an authorized request, or refuses the request and closes the connection.
func (x *exchange) admitConn(nc net.Conn) error {
	s := x.s
	ctx := x.r.Context()
	if part, shared := nc.(*sharedRequest); (!shared || s.admit(ctx, part.Conn)) && s.admit(ctx, nc) {
		return nil
	}
	x.w.Header()["Connection"] = []string{"close"}
	return &api.Error{
		Code: api.CodeTooMany, RetryAfter: time.Second,
		Message: fmt.Sprintf("node %s has no room for another busy connection of this client", s.o.Node),
		Hint:    "`tidal clients` shows who holds the connections: use fewer, or raise the node's memory limit and its limit of open files",
	}
}

// admit reports whether the connection is admitted, now or after a short wait.
func (s *Server) admit(ctx context.Context, nc net.Conn) bool {
	h := s.holderOf(nc)
	if s.tryAdmit(nc, h) {
		return true
	}
	s.o.Rows.Meter().Delayed(quota.Connections)
	select { // after a burst, the connections are idle but not for long enough
	case <-time.After(2 * minEvictIdle):
		if s.tryAdmit(nc, h) {
			return true
		}
	case <-ctx.Done():
	}
	s.o.Rows.Meter().Refused(quota.Connections)
	s.countShed(1)
	return false
}

// holderOf returns the holder of a connection whose client is authenticated.
func (s *Server) holderOf(nc net.Conn) api.Principal {
	if part, shared := nc.(*sharedRequest); shared {
		nc = part.Conn
	}
	s.conns.mu.Lock()
	entry := conn{standing: evicted}
	if tracked := s.conns.open[nc]; tracked != nil {
		entry = *tracked
	}
	s.conns.mu.Unlock()
	if entry.standing != pending {
		return entry.holder
	}
	client, _ := s.identify(entry.tls) // the certificate of a node has no role, so nodes are one holder
	return client
}

// tryAdmit reports whether the connection is admitted, if necessary instead of an idle connection.
func (s *Server) tryAdmit(nc net.Conn, h api.Principal) bool {
	c := &s.conns
	now := time.Now()
	b := &c.budget
	var victims []net.Conn
	defer func() { s.closeEvicted(victims) }()
	c.mu.Lock()
	defer c.mu.Unlock()
	entry := c.open[nc]
	if entry == nil || entry.standing != pending {
		return entry == nil || entry.standing == admitted
	}
	limit := int64(b.limit) * 7 / 9
	for b.limit != 0 && !b.admitted.fits(h, limit) {
		if !now.Before(b.nextScan) {
			b.scanned = map[api.Principal]bool{}
			b.nextScan = now.Add(minEvictIdle / 2)
		}
		if b.scanned[h] {
			return false
		}
		ownOnly := b.admitted.held[h] > limit/2 // or a leak would close the idle connections of others again and again
		idle := c.evict(func(other *conn) bool {
			active, since := other.busy()
			return other.standing == admitted && !active && now.Sub(since) >= minEvictIdle && (!ownOnly || other.holder == h)
		})
		b.scanned[h] = len(idle) == 0
		victims = append(victims, idle...)
	}
	entry.holder = h
	c.setStanding(entry, admitted)
	return true
}

func (s *Server) closeEvicted(victims []net.Conn) {
	for _, nc := range victims {
		abort(nc)
	}
	if len(victims) > 0 {
		s.countShed(len(victims))
	}
}

// countShed counts connections that were closed or refused, and logs that at intervals.
func (s *Server) countShed(n int) {
	b := &s.conns.budget
	now := time.Now()
	s.conns.mu.Lock()
	b.shed += uint64(n)
	if now.Before(b.nextLog) {
		s.conns.mu.Unlock()
		return
	}
	b.nextLog = now.Add(shedLogInterval)
	total := b.shed
	largest, held := b.admitted.largest()
	s.conns.mu.Unlock()
	s.log.Warn("too many client connections: closing the longest idle ones, and refusing new ones if none is idle",
		"limit", b.limit, "shed", total, "largest_holder", largest.Name, "held", held,
		"hint", "look for a client that leaks connections, or raise the limits of memory and of open files")
}

// shares counts the connections of each client. conns.mu guards it.
type shares struct {
	total int64
	held  map[api.Principal]int64
}

// fits reports whether a client may have another connection.
func (s *shares) fits(client api.Principal, budget int64) bool {
	return quota.Fits(s.held[client], quota.Limit(budget, client)-s.total-1)
}

func (s *shares) add(client api.Principal, count int64) {
	if s.held == nil {
		s.held = map[api.Principal]int64{}
	}
	s.total += count
	s.held[client] += count
	if s.held[client] == 0 {
		delete(s.held, client)
	}
}

func (s *shares) largest() (largest api.Principal, count int64) {
	for client, held := range s.held {
		if held > count {
			largest = client
			count = held
		}
	}
	return largest, count
}
