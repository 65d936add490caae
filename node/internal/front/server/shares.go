package server

import (
	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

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
