package claims

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
)

// State holds the claim on a node's drain and the node's own reasons to drain. It lives in memory
// and uses the monotonic clock, so a claim ends when its operator or the node dies. The zero value
// is ready for concurrent use.
type State struct {
	mu       sync.Mutex
	by       string
	epoch    uint64    // of the newest claim
	until    time.Time // expiry of the claim; zero once it has ended
	stopping bool      // drains regardless of claims
	diskFull bool      // likewise
	removing bool      // likewise: the node is being removed from the cluster

	roll      uint64 // the roll that holds the newest claim; 0 for an operator
	rollEpoch uint64 // highest roll epoch accepted here
}

// liveLocked reports whether a claim is in force.
func (s *State) liveLocked(now time.Time) bool { return !s.until.IsZero() && now.Before(s.until) }

// Acquire creates or renews an operator's claim and returns its epoch.
func (s *State) Acquire(epoch uint64, by string, now time.Time, ttl time.Duration) (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	live := s.liveLocked(now)
	switch {
	case epoch == 0 && live && by != s.by:
		return 0, s.takenLocked()
	case epoch == 0 && !live:
		epoch = s.epoch + 1
	case epoch == 0:
		epoch = s.epoch // the holder renews without its epoch
	case epoch < s.epoch || (epoch == s.epoch && live && by != s.by):
		return 0, s.takenLocked()
	case epoch == s.epoch && !live:
		return 0, &api.Error{
			Code:    api.CodeClaimed,
			Message: fmt.Sprintf("the claim of epoch %d on this node's drain has ended: it was released or has expired", epoch),
			Hint:    "claim the node again, with a higher epoch or none",
		}
	}
	s.by = by
	s.epoch = epoch
	s.until = now.Add(ttl)
	s.roll = 0
	return epoch, nil
}

// AcquireForRoll creates or renews a roll's claim. The metadata orders the epochs of rolls. The
// claim replaces that of an earlier roll holder, but never an operator's.
func (s *State) AcquireForRoll(o api.NodeOrder, now time.Time, ttl time.Duration) (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	live := s.liveLocked(now)
	switch {
	case o.Epoch < s.rollEpoch:
		return 0, s.staleLocked(o)
	case live && s.roll == 0:
		return 0, s.takenLocked()
	case !live || s.rollEpoch != o.Epoch:
		s.epoch++
	}
	s.by = o.By
	s.until = now.Add(ttl)
	s.roll = o.Roll
	s.rollEpoch = o.Epoch
	return s.epoch, nil
}

func (s *State) staleLocked(o api.NodeOrder) error {
	return &api.Error{
		Code:    api.CodeStaleEpoch,
		Message: fmt.Sprintf("this node has accepted the fencing token %d, so token %d of roll %d is stale", s.rollEpoch, o.Epoch, o.Roll),
	}
}

// takenLocked returns the error for a request that conflicts with the newest claim.
func (s *State) takenLocked() error {
	return &api.Error{
		Code:    api.CodeClaimed,
		Message: fmt.Sprintf("the drain of this node is claimed by %s, with the fencing token %d", s.by, s.epoch),
		Hint:    "wait until it is given up, or end it: tidal node undrain NODE",
	}
}

// Allows returns an error if another holder's claim is in force. A roll also needs its own claim to
// be in force: otherwise it was suspended, and its view of the cluster is stale.
func (s *State) Allows(o api.NodeOrder, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	epoch := o.Epoch
	if o.Roll != 0 {
		switch live := s.liveLocked(now); {
		case epoch < s.rollEpoch:
			return s.staleLocked(o)
		case live && s.roll == 0:
			return s.takenLocked()
		case !live || s.roll != o.Roll || s.rollEpoch != epoch:
			return &api.Error{Code: api.CodeClaimed, Message: fmt.Sprintf("the claim of roll %d on this node's drain is over", o.Roll), Hint: "claim the node again, and check the cluster's status"}
		}
		return nil
	}
	if epoch < s.epoch && (epoch != 0 || s.liveLocked(now)) {
		return s.takenLocked()
	}
	return nil
}

// Release ends the claim. Epoch 0 ends any claim; other epochs must be current. A roll can end its
// own claim or that of an earlier roll holder.
func (s *State) Release(o api.NodeOrder, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	epoch := o.Epoch
	if o.Roll != 0 {
		switch {
		case epoch < s.rollEpoch:
			return s.staleLocked(o)
		case s.liveLocked(now) && s.roll == 0:
			return s.takenLocked()
		}
		s.rollEpoch = epoch
		s.until = time.Time{}
		return nil
	}
	if epoch != 0 && epoch < s.epoch {
		return s.takenLocked()
	}
	s.epoch = max(s.epoch, epoch)
	s.until = time.Time{}
	return nil
}

// Evaluate stores in drain whether the node must own no table. It returns the claim in force or nil,
// whether drain changed, and whether a claim has just expired.
func (s *State) Evaluate(now time.Time, drain *atomic.Bool) (claim *api.Claim, changed, expired bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	live := s.liveLocked(now)
	if live {
		claim = &api.Claim{By: s.by, Epoch: s.epoch, EndsIn: s.until.Sub(now).Round(100 * time.Millisecond).String(), Roll: s.roll}
	} else if !s.until.IsZero() {
		s.until = time.Time{}
		expired = true
	}
	must := live || s.stopping || s.diskFull || s.removing
	return claim, drain.Swap(must) != must, expired
}

// SetDiskFull records whether the disk is full.
func (s *State) SetDiskFull(full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.diskFull = full
}

// Requested reports whether a claim, a stop or a removal drains the node. A full disk does not count.
func (s *State) Requested(now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stopping || s.removing || s.liveLocked(now)
}

// SetRemoving records whether the node is being removed from the cluster.
func (s *State) SetRemoving(removing bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removing = removing
}

// SetStopping records whether the node is stopping.
func (s *State) SetStopping(stopping bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopping = stopping
}
