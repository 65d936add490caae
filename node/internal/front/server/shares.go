package server

import (
	"crypto/tls"
	"net"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

// holder is a client with a share of the connections. In plaintext all clients have one name, so each host is a holder.
type holder struct {
	client api.Principal
	host   string // "" with TLS
}

func newHolder(client api.Principal, cs *tls.ConnectionState, address string) holder {
	if cs != nil {
		return holder{client: client}
	}
	host, _, _ := net.SplitHostPort(address) // a Unix socket has none
	return holder{client, host}
}

// shares counts the places that each holder has of a budget. conns.mu guards it.
type shares struct {
	total int64
	held  map[holder]int64
}

// fits reports whether a holder may take another place.
func (s *shares) fits(h holder, budget int64) bool {
	return quota.Fits(s.held[h], quota.Limit(budget, h.client)-s.total-1)
}

func (s *shares) add(h holder, places int64) {
	if s.held == nil {
		s.held = map[holder]int64{}
	}
	s.total += places
	s.held[h] += places
	if s.held[h] == 0 {
		delete(s.held, h)
	}
}

func (s *shares) largest() (largest holder, places int64) {
	for h, held := range s.held {
		if held > places {
			largest, places = h, held
		}
	}
	return largest, places
}

// takePlace counts a long request in its client's share of a budget, until release.
func (x *exchange) takePlace(of *shares, budget int64) (release func(), ok bool) {
	h := newHolder(x.principal, x.r.TLS, x.r.RemoteAddr)
	x.s.conns.mu.Lock()
	defer x.s.conns.mu.Unlock()
	if !of.fits(h, budget) {
		return nil, false
	}
	of.add(h, 1)
	return func() {
		x.s.conns.mu.Lock()
		defer x.s.conns.mu.Unlock()
		of.add(h, -1)
	}, true
}
