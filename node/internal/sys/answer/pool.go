package answer

import (
	"slices"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

// pool is an amount of memory that holders share. The Budget's lock guards it.
type pool struct {
	limit   int
	used    int
	clients map[api.Principal]int   // the memory of each client
	shares  map[quota.Holder]*share // of the holders that hold memory or wait for it
	waiting []*share                // those with a queue, in round-robin order
}

// share is one holder's part of a pool.
type share struct {
	holder       quota.Holder
	used         int
	reservations map[*Reservation]struct{}
	queue        []*waiter
}

// waiter is a reservation that waits for memory.
type waiter struct {
	reservation *Reservation
	bytes       int
	granted     chan struct{}
}

func newPool(limit int) pool {
	return pool{limit: limit, clients: map[api.Principal]int{}, shares: map[quota.Holder]*share{}}
}

func (p *pool) share(holder quota.Holder) *share {
	s := p.shares[holder]
	if s == nil {
		s = &share{holder: holder, reservations: map[*Reservation]struct{}{}}
		p.shares[holder] = s
	}
	return s
}

// tidy forgets a share that is not in use.
func (p *pool) tidy(s *share) {
	if len(s.queue) > 0 {
		return
	}
	p.waiting = slices.DeleteFunc(p.waiting, func(o *share) bool { return o == s })
	if len(s.reservations) == 0 {
		delete(p.shares, s.holder)
	}
}

// fits reports whether a reservation that holds some bytes here may hold more. While another holder starves, a holder
// gets only one portion, unless the reservation is larger already.
func (p *pool) fits(s *share, holds, wants int, starving bool) bool {
	others := s.used - holds
	portion := p.limit / portions
	if starving && holds <= portion && others+wants > portion {
		return false
	}
	free := quota.Limit(int64(p.limit), s.holder.Client) - int64(p.used-holds+wants)
	return quota.Fits(int64(others), free) && quota.FitsClient(int64(p.clients[s.holder.Client]-holds), free)
}

// admits reports whether a reservation may grow to a size here without waiting.
func (p *pool) admits(r *Reservation, bytes int) bool {
	s := p.share(r.holder)
	defer p.tidy(s)
	starving := slices.ContainsFunc(p.waiting, starves)
	if r.pool == p {
		return p.fits(s, r.bytes, bytes, starving)
	}
	return len(s.queue) == 0 && p.fits(s, 0, bytes, starving)
}

// starves reports whether a holder waits although it holds nothing.
func starves(s *share) bool { return len(s.queue) > 0 && s.used == 0 }

// hold sets the size of a reservation in this pool.
func (p *pool) hold(r *Reservation, bytes int) {
	s := p.share(r.holder)
	s.reservations[r] = struct{}{}
	s.used += bytes - r.bytes
	p.used += bytes - r.bytes
	p.clients[r.holder.Client] += bytes - r.bytes
	if p.clients[r.holder.Client] == 0 {
		delete(p.clients, r.holder.Client)
	}
	if r.client != nil {
		r.client.held.Add(int64(bytes - r.bytes))
	}
	r.pool = p
	r.bytes = bytes
}

// drop removes a reservation, and passes its memory on.
func (p *pool) drop(r *Reservation) {
	p.hold(r, 0)
	s := p.shares[r.holder]
	delete(s.reservations, r)
	r.pool = nil
	p.tidy(s)
	p.grant()
}

// enqueue adds a waiter to the end of its holder's queue, or to the front.
func (p *pool) enqueue(w *waiter, front bool) {
	s := p.share(w.reservation.holder)
	if len(s.queue) == 0 {
		p.waiting = append(p.waiting, s)
	}
	at := len(s.queue)
	if front {
		at = 0
	}
	s.queue = slices.Insert(s.queue, at, w)
}

// leave removes a waiter that has given up, unless it got its memory meanwhile.
func (p *pool) leave(w *waiter) {
	s := p.share(w.reservation.holder)
	s.queue = slices.DeleteFunc(s.queue, func(o *waiter) bool { return o == w })
	p.tidy(s)
	p.grant()
}

// grant gives memory to the first waiter of each holder in rotation, while any fits.
func (p *pool) grant() {
	starving := false
	for i := 0; i < len(p.waiting); {
		s := p.waiting[i]
		w := s.queue[0]
		if !p.fits(s, 0, w.bytes, starving) {
			starving = starving || starves(s)
			i++
			continue
		}
		s.queue[0] = nil
		s.queue = s.queue[1:]
		p.waiting = slices.Delete(p.waiting, i, i+1)
		if len(s.queue) > 0 {
			p.waiting = append(p.waiting, s)
		}
		p.hold(w.reservation, w.bytes)
		close(w.granted)
	}
}
