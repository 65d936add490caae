package client

import (
	"time"

	"tidal/node/client/internal/chooser"
	"tidal/node/internal/format/wire"
)

// streamPulse is the state of a stream at its last check.
type streamPulse struct {
	checked time.Time // of the last check
	prompt  time.Time // of the last check that found no call from before the check before it
	calls   uint64    // made so far
	reads   uint64
	frames  uint64
	silent  int // checks in a row at which calls were pending and nothing had arrived
	idle    int // checks in a row without a call
}

// watch ends the stream if it stays idle, or if calls are pending at a node that is silent or cut off.
func (s *stream) watch() {
	tick := time.NewTicker(streamCheck)
	defer tick.Stop()
	p := streamPulse{checked: time.Now(), prompt: time.Now()}
	for {
		select {
		case <-s.done:
			return
		case <-tick.C:
			s.check(&p)
		}
	}
}

func (s *stream) check(p *streamPulse) {
	wasPaused := time.Since(p.checked) > streamCheck+chooser.ProbeGap // this process, not the node
	p.checked = time.Now()
	s.mu.Lock()
	owed, calls := len(s.mu.pending), s.mu.last
	waits := s.hasCallUpToLocked(p.calls)
	s.mu.Unlock()
	if !waits {
		p.prompt = p.checked
		s.apart.Store(false) // no pong keeps it up to date
	}
	p.idle++
	if calls != p.calls || owed > 0 {
		p.idle = 0
	}
	reads, frames := s.received.Load(), s.frames.Load()
	heard := reads != p.reads
	p.silent++
	if heard || owed == 0 || wasPaused {
		p.silent = 0
	}
	// As with HTTP, the signs of life of a healthy node stand for the progress of an upload.
	downloads := frames == p.frames
	uploads := s.uploads.Load() > 0 && !s.apart.Load()
	if waits && heard && (downloads || uploads) {
		s.announceProgress()
	}
	p.calls = calls
	p.reads = reads
	p.frames = frames
	switch {
	case p.idle >= streamIdle:
		s.end(errIdle)
	case p.silent >= streamDead, s.mustLeave(p.prompt, time.Duration(p.silent)*streamCheck):
		s.end(errSilent)
	case p.silent > 0 || waits:
		s.push(wire.AppendFrame(nil, wire.FramePing, nil))
	}
}

// announceProgress tells all pending calls that a slow transfer has advanced: it is their own, or
// they wait behind it.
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

// notePong takes the node's state from a pong. Nodes up to release 0.5.0 send an empty one.
func (s *stream) notePong(state []byte) {
	s.hidesState.Store(len(state) == 0)
	s.apart.Store(string(state) == wire.KeepAliveApart)
}

// mustLeave is guard.mustLeave for a stream whose calls have waited since a time. Its pongs are its
// heartbeats. While the node is heard and tells its own state, a failed probe proves nothing: it may
// have reached another node, or have waited behind a large transfer.
func (s *stream) mustLeave(since time.Time, quiet time.Duration) bool {
	if s.nodes == nil || time.Since(since) < chooser.ProbeGap {
		return false
	}
	apart := s.apart.Load()
	if !apart && quiet == 0 && !s.hidesState.Load() {
		return false
	}
	e := s.nodes.Inquire(s.endpoint, since, apart || quiet >= missedAfter)
	failsProbes := e.Failed && (quiet >= missedAfter || s.hidesState.Load())
	missed := quiet >= wire.HeartbeatEvery+missedAfter+e.Slack
	return e.Alternative && (apart || failsProbes || missed)
}
