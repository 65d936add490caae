package client

import (
	"time"

	"tidal/node/client/internal/chooser"
	"tidal/node/internal/format/wire"
)

// streamCheckState is the state of a stream at its last check.
type streamCheckState struct {
	checked time.Time // when the last check ran
	// lastCaughtUp is the time of the last check that found no old call. A call is old if it was
	// already pending at the check before.
	lastCaughtUp time.Time
	calls        uint64 // the number of calls made so far
	reads        uint64
	frames       uint64
	silent       int // checks in a row at which calls were pending and nothing had arrived
	idle         int // checks in a row without a call
}

// watch ends the stream if it stays idle, or if calls are pending at a node that is silent or cut off.
func (s *stream) watch() {
	tick := time.NewTicker(streamCheck)
	defer tick.Stop()
	p := streamCheckState{checked: time.Now(), lastCaughtUp: time.Now()}
	for {
		select {
		case <-s.done:
			return
		case <-tick.C:
			s.check(&p)
		}
	}
}

func (s *stream) check(p *streamCheckState) {
	// A check that is far overdue means that this process was paused, which is not the node's fault.
	wasPaused := time.Since(p.checked) > streamCheck+chooser.ProbeGap
	p.checked = time.Now()
	s.mu.Lock()
	pending := len(s.mu.pending)
	calls := s.mu.last
	hasOldCall := s.hasCallUpToLocked(p.calls)
	s.mu.Unlock()
	if !hasOldCall {
		p.lastCaughtUp = p.checked
		s.cutOff.Store(false) // without further pings, the flag would become stale
	}
	p.idle++
	if calls != p.calls || pending > 0 {
		p.idle = 0
	}
	reads := s.received.Load()
	frames := s.frames.Load()
	heard := reads != p.reads
	p.silent++
	if heard || pending == 0 || wasPaused {
		p.silent = 0
	}
	// Bytes that arrive without completing a frame show that a download advances. As with HTTP, any
	// sign of life from a healthy node counts as progress of an upload.
	downloads := frames == p.frames
	uploads := s.uploads.Load() > 0 && !s.cutOff.Load()
	if hasOldCall && heard && (downloads || uploads) {
		s.announceProgress()
	}
	p.calls = calls
	p.reads = reads
	p.frames = frames
	switch {
	case p.idle >= streamIdle:
		s.end(errIdle)
	case p.silent >= streamDead, s.mustLeave(p.lastCaughtUp, time.Duration(p.silent)*streamCheck):
		s.end(errSilent)
	case p.silent > 0 || hasOldCall:
		s.push(wire.AppendFrame(nil, wire.FramePing, nil))
	}
}

// announceProgress reports progress to all pending calls, because each of them either owns the slow
// transfer or is queued behind it.
func (s *stream) announceProgress() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, pending := range s.mu.pending {
		pending.transfer.advance()
	}
}

func (s *stream) hasCallUpToLocked(last uint64) bool {
	for id := range s.mu.pending {
		if id <= last {
			return true
		}
	}
	return false
}

// notePong takes the node's state from a pong.
func (s *stream) notePong(state []byte) {
	s.cutOff.Store(string(state) == wire.KeepAliveApart)
}

// mustLeave reports whether to abandon the stream for another node, as guard.mustLeave does for
// HTTP. Pongs take the role of heartbeats. since is the time from which calls have been waiting,
// and quiet is how long nothing has arrived.
//
// A failed probe is ignored while the node answers and reports its own state: the probe may have
// reached another node, or have waited behind a large transfer.
func (s *stream) mustLeave(since time.Time, quiet time.Duration) bool {
	if s.nodes == nil || time.Since(since) < chooser.ProbeGap {
		return false
	}
	cutOff := s.cutOff.Load()
	if !cutOff && quiet == 0 {
		return false
	}
	e := s.nodes.Inquire(s.endpoint, since, cutOff || quiet >= missedAfter)
	failsProbes := e.Failed && quiet >= missedAfter
	missed := quiet >= wire.HeartbeatEvery+missedAfter+e.Slack
	return e.Alternative && (cutOff || failsProbes || missed)
}
