package answer

import "slices"

// pool is the room for answers of one class of sizes. The Budget's lock guards it.
type pool struct {
	largest int // size of an answer
	limit   int
	used    int
	shares  map[string]*share // of the tables that hold room or wait for it
	waiting []*share          // those with a queue, in the order of their turns
}

// share is one table's part of a pool.
type share struct {
	table   string
	used    int
	holders map[*Reservation]struct{}
	queue   []*waiter
}

// waiter is a reservation that waits for room.
type waiter struct {
	reservation *Reservation
	bytes       int
	granted     chan struct{}
}

func newPool(largest, limit int) pool {
	return pool{largest: largest, limit: limit, shares: map[string]*share{}}
}

func (p *pool) share(table string) *share {
	s := p.shares[table]
	if s == nil {
		s = &share{table: table, holders: map[*Reservation]struct{}{}}
		p.shares[table] = s
	}
	return s
}

// tidy forgets a share that is not in use.
func (p *pool) tidy(s *share) {
	if len(s.queue) > 0 {
		return
	}
	p.waiting = slices.DeleteFunc(p.waiting, func(o *share) bool { return o == s })
	if len(s.holders) == 0 {
		delete(p.shares, s.table)
	}
}

// fits reports whether a reservation that holds some bytes here may hold more. A table's answers leave as much free as they
// take, so any number of tables leave room for one more. A table's only answer may take all that is free.
func (p *pool) fits(s *share, holds, wants int) bool {
	free := p.limit - p.used + holds - wants
	others := s.used - holds
	return free >= 0 && (others == 0 || others+wants <= free)
}

// starves reports whether a table waits although it holds nothing. No later answer may take the room that it needs.
func starves(s *share) bool { return len(s.queue) > 0 && s.used == 0 }

// hold sets the size of a reservation in this pool.
func (p *pool) hold(c *Reservation, bytes int) {
	s := p.share(c.holder.Table)
	s.holders[c] = struct{}{}
	s.used += bytes - c.bytes
	p.used += bytes - c.bytes
	if c.client != nil {
		c.client.held.Add(int64(bytes - c.bytes))
	}
	c.pool, c.bytes = p, bytes
}

// drop removes a reservation, and passes its room on.
func (p *pool) drop(c *Reservation) {
	p.hold(c, 0)
	s := p.shares[c.holder.Table]
	delete(s.holders, c)
	c.pool = nil
	p.tidy(s)
	p.grant()
}

// enqueue adds a waiter to the end of its table's queue, or to the front.
func (p *pool) enqueue(w *waiter, front bool) {
	s := p.share(w.reservation.holder.Table)
	if len(s.queue) == 0 {
		p.waiting = append(p.waiting, s)
	}
	at := len(s.queue)
	if front {
		at = 0
	}
	s.queue = slices.Insert(s.queue, at, w)
}

// leave removes a waiter that has given up, unless it got its room meanwhile.
func (p *pool) leave(w *waiter) {
	s := p.share(w.reservation.holder.Table)
	s.queue = slices.DeleteFunc(s.queue, func(o *waiter) bool { return o == w })
	p.tidy(s)
	p.grant()
}

// grant gives room to the first waiter of each table in turn, while any fits.
func (p *pool) grant() {
	for i := 0; i < len(p.waiting); {
		s := p.waiting[i]
		w := s.queue[0]
		if !p.fits(s, 0, w.bytes) {
			if starves(s) {
				return
			}
			i++
			continue
		}
		s.queue[0], s.queue = nil, s.queue[1:]
		p.waiting = slices.Delete(p.waiting, i, i+1)
		if len(s.queue) > 0 {
			p.waiting = append(p.waiting, s)
		}
		p.hold(w.reservation, w.bytes)
		close(w.granted)
	}
}
